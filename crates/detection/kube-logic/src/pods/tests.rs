//! The controller against a small cluster whose calls take no time, unless a test makes them hang.

use std::sync::Arc;

use swimlet_judge::{LeaseRead, Mode, PodReport, ReadyStatus};

use super::*;
use crate::fault::Fault;
use crate::fixtures::{fresh, ready};
use crate::limits::{POD_PATCHES_AT_ONCE, SLOW_PATCHES_AT_ONCE};

const MARKED: Readiness = Readiness::Marked {
    age: Duration::ZERO,
    is_healthy: true,
};
const STEP: Duration = Duration::from_millis(100);

struct Cluster {
    controller: PodController,
    now: Moment,
    may_write: bool,
    judge_runs: bool,
    /// The pods of each node. Each is an endpoint of one Service, which has another on the host `other`.
    pods: BTreeMap<NodeRef, BTreeMap<PodName, Readiness>>,
    suspects: BTreeSet<NodeName>,
    live: LiveNode,
    /// Whether each Node has been deleted, and another has its name.
    is_replaced: bool,
    version: u64,
    /// What happens to the patches in a namespace: how long they take, and how they fail.
    admission: BTreeMap<&'static str, (Duration, Option<Fault>)>,
    /// The pods whose patches never end, whatever their namespace.
    hanging: BTreeSet<PodName>,
    check_takes: Duration,
    /// The calls that are not answered yet, and when they will be.
    waiting: Vec<(Moment, Action)>,
    log: Vec<Action>,
}

fn node(index: usize) -> NodeRef {
    NodeRef {
        name: format!("n{index}").parse().unwrap(),
        uid: format!("u{index}").into(),
    }
}

fn basis() -> OrderBasis {
    OrderBasis {
        ready: fresh().ready,
        lease: Some(1),
        agent_known_for: Duration::MAX,
        ..OrderBasis::default()
    }
}

const fn lease(fingerprint: u64) -> LeaseRead {
    LeaseRead::Renewed {
        fingerprint,
        duration: None,
        may_have_ended: false,
    }
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl Cluster {
    /// Each node gets so many pods in each of these namespaces.
    fn new(nodes: usize, namespaces: &[(&str, usize)]) -> Self {
        let pods = |node: usize| {
            let names = namespaces.iter().flat_map(move |(namespace, pods)| {
                (0..*pods).map(move |pod| PodName {
                    namespace: (*namespace).to_owned(),
                    name: format!("{node}-{pod:03}"),
                })
            });
            names.map(|name| (name, Readiness::Ready)).collect()
        };
        Self {
            controller: PodController::new(1),
            now: Moment::ORIGIN,
            may_write: true,
            judge_runs: true,
            pods: (0..nodes).map(|index| (node(index), pods(index))).collect(),
            suspects: BTreeSet::new(),
            live: LiveNode {
                seen: fresh(),
                mode: Mode::Enforce,
                boot_id: "first".to_owned(),
                lease: lease(1),
                is_fenced: false,
            },
            is_replaced: false,
            version: 1,
            admission: BTreeMap::new(),
            hanging: BTreeSet::new(),
            check_takes: Duration::ZERO,
            waiting: Vec::new(),
            log: Vec::new(),
        }
    }

    fn with_a_pod() -> Self {
        Self::new(1, &[("web", 1)])
    }

    fn order(&mut self, order: PodOrder) -> &mut Self {
        if order == PodOrder::MarkRemaining {
            self.live.seen.ready = Some(ready(ReadyStatus::Unknown));
        }
        for node in self.pods.keys() {
            self.controller.set_order(self.now, node, order, basis());
        }
        self
    }

    fn run(&mut self, time: Duration) -> &mut Self {
        let end = self.now + time;
        self.settle();
        while self.now < end {
            self.now += STEP;
            self.settle();
        }
        self
    }

    fn settle(&mut self) {
        if self.judge_runs {
            (self.controller).set_suspects(self.now, self.suspects.clone());
        }
        loop {
            let may_write = self.may_write;
            let now = Now {
                moment: self.now,
                leads: true,
                may_write: &|_| may_write,
            };
            for action in self.controller.poll(now) {
                self.begin(action);
            }
            let patches = self
                .waiting
                .iter()
                .filter(|it| matches!(it.1, Action::Patch { .. }));
            assert!(patches.count() <= POD_PATCHES_AT_ONCE);
            let Some(index) = self.waiting.iter().position(|it| it.0 <= self.now) else {
                return;
            };
            let (_, call) = self.waiting.remove(index);
            let (id, answer) = self.answer(call);
            self.controller.answer(self.now, id, answer);
        }
    }

    fn begin(&mut self, action: Action) {
        self.log.push(action.clone());
        let takes = match &action {
            Action::List { .. } | Action::ReadContexts { .. } => Duration::ZERO,
            Action::Check { .. } => self.check_takes,
            Action::Patch { pod, .. } if self.hanging.contains(&pod.name) => secs(3_600),
            Action::Patch { pod, .. } => {
                (self.admission.get(&*pod.name.namespace)).map_or(Duration::ZERO, |it| it.0)
            }
            Action::Cancel(cancelled) => {
                (self.waiting)
                    .retain(|it| !matches!(it.1, Action::Patch { id, .. } if id == *cancelled));
                Duration::ZERO
            }
            _ => return,
        };
        self.waiting.push((self.now + takes, action));
    }

    fn answer(&mut self, call: Action) -> (CallId, Answer) {
        match call {
            Action::List {
                id, not_older_than, ..
            } if not_older_than > self.version => {
                let (code, message, after) = (504, "Too large".to_owned(), Some(secs(1)));
                let fault = Fault::Busy {
                    code,
                    message,
                    after,
                };
                (id, Answer::Listed(Err(fault)))
            }
            Action::List { id, node, .. } => {
                let pods = self.pods[&node]
                    .iter()
                    .map(|(name, it)| listed(&node, name, *it));
                (id, Answer::Listed(Ok((pods.collect(), self.version))))
            }
            Action::ReadContexts { id, mut pods } => {
                pods.iter_mut().for_each(add_context);
                (id, Answer::Contexts(pods, None))
            }
            Action::Check { id, node, .. } => {
                let mut live = Box::new(self.live.clone());
                live.seen.node = node;
                if self.is_replaced {
                    live.seen.node.uid = "another".into();
                }
                (id, Answer::Checked(Ok(Some(live))))
            }
            Action::Patch {
                id,
                node,
                pod,
                change,
            } => {
                if let Some((_, Some(fault))) = self.admission.get(&*pod.name.namespace) {
                    return (id, Answer::Patched(Err(fault.clone())));
                }
                let readiness = if change == Change::Restore {
                    Readiness::Ready
                } else {
                    MARKED
                };
                self.pods
                    .get_mut(&node)
                    .unwrap()
                    .insert(pod.name, readiness);
                self.version += 1;
                (id, Answer::Patched(Ok(self.version)))
            }
            Action::Cancel(id) => (id, Answer::Patched(Err(Fault::Timeout(secs(3))))),
            other => unreachable!("{other:?}"),
        }
    }

    fn set_all(&mut self, readiness: Readiness) -> &mut Self {
        let pods = self.pods.values_mut().flat_map(BTreeMap::values_mut);
        pods.for_each(|pod| *pod = readiness);
        self
    }

    fn ready_in(&self, namespace: &str) -> usize {
        let pods = self.pods.values().flatten();
        pods.filter(|(name, it)| name.namespace == namespace && it.is_ready())
            .count()
    }

    fn ready(&self) -> usize {
        self.ready_in("web")
    }

    fn count(&self, is_counted: fn(&Action) -> bool) -> usize {
        self.log.iter().filter(|it| is_counted(it)).count()
    }

    fn lists(&self) -> usize {
        self.count(|it| matches!(it, Action::List { .. }))
    }

    fn reports(&self) -> Vec<PodReport> {
        let report = |action: &Action| match action {
            Action::Report(_, report) => Some(*report),
            _ => None,
        };
        let mut reports = Vec::from_iter(self.log.iter().filter_map(report));
        reports.dedup();
        reports
    }
}

fn listed(node: &NodeRef, name: &PodName, readiness: Readiness) -> Pod {
    let traits = Traits {
        owner: Owner::ReplicaSet,
        has_claim: name.namespace == "db",
        ..Traits::default()
    };
    Pod {
        name: name.clone(),
        facts: PodFacts {
            readiness,
            traits,
            context: None,
        },
        source: PodSource {
            owner: node.name.to_string(),
            ..PodSource::default()
        },
    }
}

fn add_context(pod: &mut Pod) {
    let mut service = Service::new("web", false);
    let hosts = [pod.source.owner.as_str(), "other"];
    service.add_slice(
        SliceKind::default(),
        hosts.map(|it| (it.parse().unwrap(), true)),
    );
    pod.facts.context = Some(PodContext {
        services: vec![Arc::new(service)],
        is_outdated: false,
    });
}

#[test]
fn the_steps_follow_the_orders_and_nothing_is_called_without_one() {
    let mut cluster = Cluster::new(1, &[("db", 1), ("web", 20)]);
    cluster.order(PodOrder::MarkReplicas).run(Duration::ZERO);
    assert_eq!((cluster.ready(), cluster.ready_in("db")), (0, 1));
    assert_eq!(cluster.controller.marked_replicas(&node(0)).count(), 20);
    cluster.order(PodOrder::MarkAll).run(Duration::ZERO);
    assert_eq!(
        (cluster.ready_in("db"), cluster.reports()),
        (0, vec![PodReport::AllMarked])
    );
    cluster.order(PodOrder::Restore).run(Duration::ZERO);
    assert_eq!((cluster.ready(), cluster.ready_in("db")), (20, 0));
    assert_eq!(cluster.controller.marked_replicas(&node(0)).count(), 0);
    for order in [PodOrder::Wait, PodOrder::Leave] {
        cluster.order(order).log.clear();
        assert_eq!(cluster.run(secs(60)).log.len(), 0);
    }
    assert!(cluster.controller.nodes.is_empty() && cluster.controller.next_wake().is_none());
}

#[test]
fn a_waiting_pod_leaves_within_a_second_of_becoming_a_replica() {
    let mut cluster = Cluster::with_a_pod();
    cluster.suspects.insert("other".parse().unwrap());
    assert_eq!(
        cluster.order(PodOrder::MarkReplicas).run(secs(5)).ready(),
        1
    );
    cluster.suspects.clear();
    assert_eq!(cluster.run(secs(1)).ready(), 0);
}

#[test]
fn a_case_that_opens_during_a_pass_stops_the_patches_that_rely_on_its_host() {
    let mut cluster = Cluster::with_a_pod();
    cluster.check_takes = secs(1);
    cluster.order(PodOrder::MarkReplicas).run(STEP);
    cluster.suspects.insert("other".parse().unwrap());
    assert_eq!(cluster.run(secs(5)).ready(), 1);
}

#[test]
fn whatever_forbids_a_write_stops_both_steps() {
    let changes: [fn(&mut Cluster); 10] = [
        |it| it.may_write = false,
        |it| it.judge_runs = false,
        |it| it.check_takes = Duration::from_millis(2_100),
        |it| it.is_replaced = true,
        |it| it.live.lease = lease(2),
        |it| it.live.mode = Mode::Observe,
        |it| it.live.seen.hold = true,
        |it| it.live.seen.agentless = true,
        |it| it.live.seen.ready.as_mut().unwrap().heartbeat = Some(2),
        |it| it.live.seen.ready = Some(ready(ReadyStatus::Unknown)),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        for order in [PodOrder::MarkReplicas, PodOrder::MarkAll] {
            let mut cluster = Cluster::with_a_pod();
            change(cluster.run(STEP));
            cluster.run(secs(4)).order(order).run(secs(20));
            assert_eq!(cluster.ready(), 1, "change {index}");
            assert!(!cluster.reports().contains(&PodReport::AllMarked));
        }
    }
}

/// The writer of EndpointSlices asks before each of its writes.
#[test]
fn others_may_mark_only_under_an_order_to_mark_and_with_permission() {
    for (order, may_write, may_mark) in [
        (PodOrder::MarkAll, true, true),
        (PodOrder::MarkAll, false, false),
        (PodOrder::Wait, true, false),
        (PodOrder::Restore, true, false),
    ] {
        let mut cluster = Cluster::with_a_pod();
        cluster.order(order).run(STEP);
        let now = Now {
            moment: cluster.now,
            leads: true,
            may_write: &|_| may_write,
        };
        let answer = cluster.controller.may_mark(now, &node(0));
        assert_eq!(answer, may_mark, "{order:?} {may_write}");
    }
}

#[test]
fn pods_are_marked_after_a_restore_of_etcd_has_lowered_the_version() {
    let mut cluster = Cluster::new(1, &[("db", 1), ("web", 1)]);
    cluster.order(PodOrder::MarkReplicas).run(STEP).version = 1;
    cluster.order(PodOrder::MarkAll).run(STEP);
    assert_eq!(cluster.ready_in("db"), 1);
    assert_eq!(cluster.run(secs(2)).ready_in("db"), 0);
}

#[test]
fn a_long_pass_checks_the_node_again_every_2_s() {
    let mut cluster = Cluster::new(1, &[("web", 80)]);
    cluster
        .admission
        .insert("web", (Duration::from_millis(700), None));
    cluster.order(PodOrder::MarkAll).run(STEP).live.lease = lease(2);
    assert_eq!(cluster.run(secs(60)).ready(), 80 - 3 * crate::PODS_AT_ONCE);
}

#[test]
fn the_pods_of_an_unknown_node_need_neither_a_running_judge_nor_a_fast_read() {
    let mut cluster = Cluster::with_a_pod();
    (cluster.judge_runs, cluster.check_takes) = (false, Duration::from_millis(2_900));
    assert_eq!(
        cluster.order(PodOrder::MarkRemaining).run(secs(3)).ready(),
        0
    );
}

#[test]
fn pods_that_may_not_be_written_are_pending_until_they_may() {
    let mut cluster = Cluster::with_a_pod();
    cluster.may_write = false;
    cluster.order(PodOrder::MarkRemaining).run(secs(25));
    assert_eq!(
        (cluster.controller.pending(), cluster.lists()),
        (vec![node(0)], 3)
    );
    cluster.may_write = true;
    assert_eq!(cluster.run(Duration::ZERO).ready(), 0);
    assert_eq!(cluster.controller.pending(), []);
}

#[test]
fn a_pod_that_is_ready_again_is_reported_and_marked_only_on_a_new_order() {
    for order in [PodOrder::MarkReplicas, PodOrder::MarkRemaining] {
        let mut cluster = Cluster::with_a_pod();
        cluster.order(order).run(secs(1)).set_all(Readiness::Ready);
        assert_eq!(cluster.run(secs(60)).ready(), 1);
        assert_eq!(cluster.reports(), [PodReport::Reverted]);
        assert_eq!(cluster.order(order).run(Duration::ZERO).ready(), 0);
    }
}

#[test]
fn a_mark_that_is_in_flight_when_the_host_returns_is_restored() {
    let mut cluster = Cluster::with_a_pod();
    cluster.admission.insert("web", (secs(2), None));
    cluster
        .order(PodOrder::MarkReplicas)
        .run(STEP)
        .admission
        .clear();
    cluster.order(PodOrder::Restore).run(secs(2));
    assert_eq!((cluster.ready(), cluster.version), (1, 3));
}

#[test]
fn a_new_leader_restores_and_then_marks_a_pod_whose_containers_are_not_ready() {
    let mut cluster = Cluster::with_a_pod();
    cluster
        .set_all(MARKED)
        .order(PodOrder::Restore)
        .run(secs(5));
    assert_eq!(
        (cluster.ready(), cluster.reports()),
        (1, vec![PodReport::Restored])
    );
    cluster.set_all(Readiness::Outdated).log.clear();
    cluster.run(secs(1));
    assert_eq!(
        cluster.count(|it| matches!(
            it,
            Action::Patch {
                change: Change::Mark(_),
                ..
            }
        )),
        1
    );
}

#[test]
fn a_live_read_can_forbid_a_restore() {
    let changes: [fn(&mut LiveNode); 4] = [
        |live| live.boot_id = "second".to_owned(),
        |live| live.is_fenced = true,
        |live| live.seen.hold = true,
        |live| live.seen.ready = Some(ready(ReadyStatus::False)),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut cluster = Cluster::with_a_pod();
        change(&mut cluster.order(PodOrder::MarkReplicas).run(STEP).live);
        assert_eq!(
            cluster.order(PodOrder::Restore).run(secs(30)).ready(),
            0,
            "change {index}"
        );
    }
}

#[test]
fn only_the_second_step_waits_for_a_webhook() {
    let mut cluster = Cluster::with_a_pod();
    cluster.admission.insert("web", (secs(30), None));
    assert_eq!(
        cluster.order(PodOrder::MarkReplicas).run(secs(60)).ready(),
        1
    );
    assert_eq!(cluster.count(|it| matches!(it, Action::Refused(..))), 1);
    cluster.order(PodOrder::Wait).run(secs(3));
    cluster.order(PodOrder::MarkAll).run(secs(3));
    assert_eq!(cluster.reports()[0], PodReport::Stuck { age: secs(3) });
    assert_eq!(cluster.controller.refusals().count(), 1);
    assert_eq!(
        cluster.order(PodOrder::MarkRemaining).run(secs(27)).ready(),
        0
    );
    assert_eq!(cluster.controller.refusals().count(), 0);
}

#[test]
fn a_slow_patch_is_cancelled_when_its_host_returns_or_writes_are_paused() {
    let ends: [fn(&mut Cluster); 2] =
        [|it| _ = it.order(PodOrder::Wait), |it| it.may_write = false];
    for end in ends {
        let mut cluster = Cluster::with_a_pod();
        cluster.admission.insert("web", (secs(30), None));
        end(cluster.order(PodOrder::MarkAll).run(secs(10)));
        assert_eq!(cluster.run(secs(60)).ready(), 1);
    }
}

#[test]
fn hanging_patches_keep_to_their_budget_and_delay_the_other_pods_by_one_timeout() {
    for order in [PodOrder::MarkReplicas, PodOrder::MarkAll] {
        let mut cluster = Cluster::new(40, &[("slow", 10), ("web", 10)]);
        cluster.admission.insert("slow", (secs(5), None));
        assert_eq!(cluster.order(order).run(secs(3)).ready(), 0);
        assert!(cluster.run(secs(10)).waiting.len() <= SLOW_PATCHES_AT_ONCE);
        let left = if order == PodOrder::MarkAll { 0 } else { 400 };
        // The budget allows that in 250 s.
        assert_eq!(cluster.run(secs(400)).ready_in("slow"), left);
    }
}

#[test]
fn a_full_budget_neither_delays_another_namespace_nor_counts_as_marked() {
    let mut cluster = Cluster::new(40, &[("slow", 10)]);
    cluster.admission.insert("slow", (secs(3_600), None));
    cluster.order(PodOrder::MarkAll).run(secs(20));
    assert_eq!(cluster.waiting.len(), SLOW_PATCHES_AT_ONCE);
    assert!(!cluster.reports().contains(&PodReport::AllMarked));

    let pods = Cluster::with_a_pod().pods.remove(&node(0)).unwrap();
    cluster.pods.insert(node(40), pods);
    (cluster.controller).set_order(cluster.now, &node(40), PodOrder::MarkReplicas, basis());
    assert_eq!(cluster.run(STEP).ready(), 0);
}

/// A webhook may select pods by their labels.
#[test]
fn pods_whose_patches_hang_do_not_keep_the_others_of_their_namespace_ready() {
    let mut cluster = Cluster::new(1, &[("web", 3 * crate::PODS_AT_ONCE)]);
    let first = cluster.pods[&node(0)].keys().take(crate::PODS_AT_ONCE);
    cluster.hanging = first.cloned().collect();
    cluster.order(PodOrder::MarkReplicas).run(secs(30));
    assert_eq!(cluster.ready(), crate::PODS_AT_ONCE);
}

#[test]
fn the_pods_of_a_namespace_whose_patches_hang_go_last() {
    let mut cluster = Cluster::new(1, &[("blocked", 10), ("db", 1)]);
    cluster.admission.insert("blocked", (secs(30), None));
    cluster.order(PodOrder::MarkReplicas).run(secs(3));
    assert_eq!(cluster.order(PodOrder::MarkAll).run(STEP).ready_in("db"), 0);
}

#[test]
fn a_refused_pod_is_named_and_tried_again_while_the_others_leave() {
    let mut cluster = Cluster::new(1, &[("denied", 1), ("web", 20)]);
    let fault = Fault::Forbidden {
        message: "no".to_owned(),
    };
    cluster
        .admission
        .insert("denied", (Duration::ZERO, Some(fault.clone())));
    assert_eq!(
        cluster.order(PodOrder::MarkAll).run(Duration::ZERO).ready(),
        0
    );
    let (_, refusal) = cluster.controller.refusals().next().unwrap();
    assert_eq!(
        (refusal.pod.to_string(), &refusal.fault),
        ("denied/0-000".to_owned(), &fault)
    );
    assert!(cluster.run(secs(600)).lists() < 40);
    assert_eq!(
        cluster.reports(),
        [PodReport::Stuck {
            age: Duration::ZERO
        }]
    );
    cluster.admission.clear();
    assert_eq!(
        cluster.run(secs(45)).reports().last(),
        Some(&PodReport::AllMarked)
    );
}

#[test]
fn the_node_waits_for_a_patch_of_the_first_step_that_fails_during_the_second() {
    let mut cluster = Cluster::new(1, &[("db", 1), ("web", 1)]);
    cluster
        .admission
        .insert("web", (secs(1), Some(Fault::Expired)));
    cluster.admission.insert("db", (secs(2), None));
    cluster.order(PodOrder::MarkReplicas).run(STEP);
    cluster.order(PodOrder::MarkAll).run(secs(10));
    assert!(!cluster.reports().contains(&PodReport::AllMarked));
}

#[test]
fn only_a_repeated_conflict_makes_the_second_step_stuck() {
    let mut cluster = Cluster::with_a_pod();
    cluster
        .admission
        .insert("web", (Duration::ZERO, Some(Fault::Conflict)));
    assert_eq!(cluster.order(PodOrder::MarkAll).run(STEP).reports(), []);
    assert!(matches!(
        cluster.run(secs(1)).reports()[..],
        [PodReport::Stuck { .. }]
    ));
}

#[test]
fn a_refused_restore_does_not_slow_the_watch_of_the_restored_pods() {
    let mut cluster = Cluster::new(1, &[("denied", 1), ("web", 1)]);
    cluster
        .admission
        .insert("denied", (Duration::ZERO, Some(Fault::Expired)));
    cluster
        .set_all(MARKED)
        .order(PodOrder::Restore)
        .run(secs(14));
    assert_eq!(cluster.set_all(Readiness::Outdated).run(secs(1)).ready(), 0);
}

#[test]
fn a_retry_after_stops_all_calls() {
    let mut cluster = Cluster::new(20, &[("web", 20)]);
    let (code, message, after) = (429, String::new(), Some(secs(5)));
    cluster.admission.insert(
        "web",
        (
            STEP,
            Some(Fault::Busy {
                code,
                message,
                after,
            }),
        ),
    );
    cluster.order(PodOrder::MarkAll).run(STEP).log.clear();
    cluster.admission.clear();
    assert_eq!(cluster.run(secs(4)).log.len(), 0);
    assert_eq!(cluster.run(secs(2)).ready(), 0);
}

#[test]
fn a_first_step_goes_before_the_second_steps_of_other_nodes() {
    let mut cluster = Cluster::new(100, &[("web", 8)]);
    cluster.admission.insert("web", (STEP, None));
    cluster.order(PodOrder::MarkAll).run(STEP);
    (cluster.controller).set_order(cluster.now, &node(99), PodOrder::MarkReplicas, basis());
    cluster.run(secs(1));
    assert!(cluster.pods[&node(99)].values().all(|it| *it == MARKED) && cluster.ready() > 400);
}

#[test]
fn replicas_that_still_get_traffic_go_first_after_all_delays_have_ended() {
    let mut cluster = Cluster::new(40, &[("web", 2)]);
    cluster.admission.insert("web", (secs(1), None));
    cluster.order(PodOrder::MarkReplicas).run(secs(2));
    let has_ready = |pods: &BTreeMap<_, Readiness>| pods.values().any(|pod| pod.is_ready());
    let waiting = cluster.pods.iter().filter(|(_, pods)| has_ready(pods));
    let waiting = BTreeSet::from_iter(waiting.map(|(node, _)| node.clone()));
    assert!((1..40).contains(&waiting.len()), "{waiting:?}");

    cluster.log.clear();
    cluster.order(PodOrder::MarkAll).run(secs(10));
    let listed = cluster.log.iter().filter_map(|action| match action {
        Action::List { node, .. } => Some(node.clone()),
        _ => None,
    });
    assert_eq!(BTreeSet::from_iter(listed.take(waiting.len())), waiting);
}

#[test]
fn the_pods_of_many_marked_nodes_are_listed_twice_a_second() {
    let mut cluster = Cluster::new(100, &[("web", 1)]);
    cluster
        .order(PodOrder::MarkRemaining)
        .run(secs(100))
        .log
        .clear();
    assert!((190..=210).contains(&cluster.run(secs(100)).lists()));
}
