//! What the judge tells about a node, from its failure to its return.

use swimlet_judge::{Account, Awaits, Cause, Done, Health, Input, Mode, Profile, Rule, Verdict};

use super::delay::after_a_crash;
use super::fake_cluster::{AgentState, FakeCluster, Kubelet, node_name, secs};
use super::pod_orders::marked_by_another;

fn healthy() -> FakeCluster {
    FakeCluster::of(12, &["a", "b", "c"], Profile::Default)
}

fn account(cluster: &FakeCluster) -> Account {
    cluster.judge.standing(&node_name("n3")).unwrap().account
}

fn step(cluster: &FakeCluster) -> (Health, Done, Awaits) {
    let account = account(cluster);
    (account.health, account.done, account.awaits)
}

#[test]
fn a_crash_is_told_step_by_step() {
    let mut cluster = healthy();
    assert_eq!(step(&cluster), (Health::Up, Done::Nothing, Awaits::Nothing));
    let failed_at = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(10));
    assert_eq!(
        step(&cluster),
        (Health::Down, Done::Replicas, Awaits::Delay)
    );
    let told = account(&cluster);
    assert!(told.began.unwrap().since(failed_at) < secs(2), "{told:?}");
    cluster.run(secs(50));
    let marked_at = failed_at + cluster.node_marked_after("n3", failed_at).unwrap();
    let until = told.until.unwrap();
    assert!(
        until <= marked_at && marked_at.since(until) < secs(2),
        "{told:?}"
    );
    assert_eq!(step(&cluster), (Health::Down, Done::Node, Awaits::Return));

    let host = cluster.host("n3");
    (host.power, host.reverts_marks, host.reports_status) = (true, false, false);
    cluster.run(secs(5));
    assert_eq!(step(&cluster), (Health::Down, Done::Node, Awaits::Revert));
    assert_eq!(account(&cluster).verdict, Verdict::Unreachable);
}

#[test]
fn a_node_is_up_as_soon_as_its_pause_ends() {
    let mut cluster = after_a_crash(Mode::Enforce);
    cluster.host("n3").power = true;
    cluster.run(secs(2));
    assert_eq!(step(&cluster), (Health::Up, Done::Nothing, Awaits::Nothing));
}

#[test]
fn observe_mode_and_a_pause_claim_no_mark() {
    let mut observed = after_a_crash(Mode::Observe);
    assert_eq!(
        step(&observed),
        (Health::Down, Done::WouldMarkReplicas, Awaits::Delay)
    );
    observed.run(secs(40));
    assert_eq!(
        step(&observed),
        (Health::Down, Done::WouldMarkNode, Awaits::Return)
    );

    let mut paused = healthy();
    paused.feed(Input::Paused(true));
    paused.kill("n3");
    paused.run(secs(10));
    assert_eq!(
        step(&paused),
        (Health::Down, Done::Nothing, Awaits::Release(Rule::Paused))
    );
    assert_eq!(account(&paused).verdict, Verdict::Unreachable);
}

#[test]
fn each_kind_of_failure_has_its_cause() {
    type Fault = fn(&mut FakeCluster);
    let faults: [(Fault, _); 6] = [
        (|it| it.kill("n3"), Some(Cause::Silent)),
        (
            |it| {
                it.leave("n3");
                it.run(secs(3));
                it.kill("n3");
            },
            Some(Cause::Shutdown),
        ),
        (
            |it| {
                it.leave("n3");
                it.run(secs(240));
                it.kill("n3");
            },
            Some(Cause::Silent),
        ),
        (
            |it| {
                let host = it.host("n3");
                (host.agent, host.kubelet) = (AgentState::Killed, Kubelet::Hung);
            },
            Some(Cause::Hang),
        ),
        (
            |it| it.host("n3").kubelet = Kubelet::Killed,
            Some(Cause::Kubelet),
        ),
        (|it| it.host("n3").agent = AgentState::Killed, None),
    ];
    for (fault, cause) in faults {
        let mut cluster = healthy();
        fault(&mut cluster);
        cluster.run(secs(30));
        assert_eq!(account(&cluster).cause, cause, "{:?}", account(&cluster));
    }
}

#[test]
fn a_silent_host_is_down_although_its_mark_needs_more_evidence() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Cautious);
    cluster.kill("n3");
    cluster.run(secs(8));
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
    assert_eq!(
        step(&cluster),
        (Health::Down, Done::Nothing, Awaits::Evidence)
    );
    let left = account(&cluster).until.unwrap().since(cluster.now);
    assert!((secs(6)..secs(9)).contains(&left), "{left:?}");
}

#[test]
fn a_dead_kubelet_that_kubernetes_marks_first_is_not_back() {
    let mut cluster = healthy();
    cluster.host("n3").kubelet = Kubelet::Killed;
    cluster.run(secs(40));
    marked_by_another(&mut cluster, "n3", "NodeStatusUnknown");
    cluster.run(secs(1));
    assert_eq!(
        step(&cluster),
        (Health::Down, Done::NodeByAnother, Awaits::Return)
    );
}
