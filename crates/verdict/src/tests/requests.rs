//! Heartbeat requests: what counts as an echo, and what a missing one may decide.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::Moment;

use super::fake_cluster::{FakeCluster, millis, node_name, secs};
use crate::constants::{REQUEST_BURST, REQUEST_INTERVAL};
use crate::echo::EchoTrack;
use crate::{AgentPod, Input, Profile, ReadyStatus, RequestStatus, Rule, Verdict};

fn pod(generation: u64, requested: u64, observed: u64) -> AgentPod {
    AgentPod {
        uid: "pod".into(),
        generation,
        requested,
        observed: Some(observed),
    }
}

/// A cluster without Leases whose kubelets echo while their hosts have power.
struct Cluster {
    fake: FakeCluster,
    deaf: Vec<String>,
    asked: BTreeMap<String, usize>,
}

impl Cluster {
    fn new(nodes: usize, zones: &[&'static str]) -> Self {
        let mut fake = FakeCluster::of(nodes, zones, Profile::Default);
        for name in (0..nodes).map(|index| format!("n{index}")) {
            fake.host(&name).lease = None;
            let (node, pod) = (node_name(&name), Some(pod(1, 0, 1)));
            fake.feed(Input::AgentPod { node, pod });
        }
        Self {
            fake,
            deaf: Vec::new(),
            asked: BTreeMap::new(),
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.fake.now + time;
        while self.fake.now < end {
            self.fake.run(millis(100));
            for request in std::mem::take(&mut self.fake.requests) {
                let (node, name) = (request.node.clone(), request.node.to_string());
                let raised = request.generation + 1;
                let echoes = self.fake.host(&name).power && !self.deaf.contains(&name);
                let observed = if echoes { raised } else { request.generation };
                let pod = Some(pod(raised, raised, observed));
                self.fake.feed(Input::AgentPod { node, pod });
                *self.asked.entry(name).or_default() += 1;
            }
        }
    }

    fn kill(&mut self, nodes: std::ops::Range<usize>) {
        nodes.for_each(|index| self.fake.kill(&format!("n{index}")));
    }

    fn status(&self, name: &str) -> RequestStatus {
        self.fake.judge.request_status(&node_name(name))
    }
}

#[test]
fn an_echo_is_our_generation_on_the_same_pod() {
    let echoes = |pods: &[Option<AgentPod>]| {
        let mut track = EchoTrack::default();
        let mut pods = [Some(pod(1, 0, 1))].into_iter().chain(pods.to_vec());
        pods.any(|pod| track.see(Moment::ORIGIN, pod).is_some())
    };
    let asked = Some(pod(2, 2, 1));
    assert!(echoes(&[asked.clone(), Some(pod(2, 2, 2))]));
    assert!(echoes(&[Some(pod(2, 2, 2))]), "a relist shows both at once");
    assert!(
        !echoes(&[asked.clone(), Some(pod(3, 2, 1))]),
        "still behind"
    );
    assert!(!echoes(&[Some(pod(2, 0, 2))]), "another client's change");
    assert!(
        !echoes(&[Some(pod(1, 2, 2))]),
        "the generation did not rise"
    );
    assert!(
        !echoes(&[asked.clone(), None, Some(pod(2, 2, 2))]),
        "PodGC ended it"
    );
    let replaced = AgentPod {
        uid: "other".into(),
        ..pod(2, 2, 2)
    };
    assert!(!echoes(&[asked, Some(replaced)]));
}

#[test]
fn a_missing_echo_completes_weak_evidence() {
    let mut cluster = Cluster::new(20, &["a"]);
    cluster.kill(15..19);
    cluster.run(secs(15));
    let rules: Vec<_> = cluster.fake.writes.iter().map(|write| write.3).collect();
    assert_eq!(rules, [Rule::NoPacketAndNoEcho; 4]);
}

#[test]
fn a_missing_echo_does_not_count_while_controls_go_unanswered() {
    let mut cluster = Cluster::new(20, &["a"]);
    cluster.deaf = (0..20).map(|index| format!("n{index}")).collect();
    cluster.kill(15..19);
    cluster.run(secs(120));
    assert_eq!(cluster.fake.writes, []);
    let status = cluster.status("n15");
    assert!(
        matches!(status, RequestStatus::Unanswered { counts: false, .. }),
        "{status:?}"
    );
}

#[test]
fn an_old_kubelet_is_not_asked() {
    let mut cluster = Cluster::new(20, &["a"]);
    let old = AgentPod {
        observed: None,
        ..pod(1, 0, 1)
    };
    let (node, pod) = (node_name("n15"), Some(old));
    cluster.fake.feed(Input::AgentPod { node, pod });
    cluster.kill(15..19);
    cluster.run(secs(60));
    assert_eq!(cluster.status("n15"), RequestStatus::Unsupported);
    assert_eq!(cluster.fake.written("n15"), []);
    assert_eq!(cluster.fake.written("n16"), [Verdict::Unreachable]);
}

#[test]
fn a_kubelet_that_sends_other_heartbeats_is_not_judged_by_its_echo() {
    let mut cluster = Cluster::new(20, &["a", "b", "c"]);
    cluster.deaf.push("n15".to_owned());
    cluster.fake.host("n15").side = 1;
    cluster.run(secs(8));
    cluster.fake.kubelet_writes("n15", ReadyStatus::True);
    cluster.run(secs(120));
    assert_eq!(cluster.fake.written("n15").len(), 1);
    assert_eq!(cluster.fake.verdict("n15"), Verdict::MeshCutOff);
}

#[test]
fn no_circuit_breaker_is_lifted_for_50_s_after_an_api_server_was_lost() {
    let marked = |lost: bool, after: u64| {
        let mut cluster = Cluster::new(20, &["a", "b", "c"]);
        if lost {
            cluster.fake.feed(Input::ApiServerLost);
        }
        cluster.kill(7..20);
        cluster.run(secs(after));
        cluster.fake.writes.len()
    };
    assert_eq!((marked(false, 14), marked(false, 35)), (0, 13));
    assert_eq!((marked(true, 49), marked(true, 60)), (0, 13));
}

#[test]
fn a_pause_and_a_hold_stop_requests() {
    let mut cluster = Cluster::new(20, &["a", "b", "c"]);
    cluster.fake.feed(Input::Paused(true));
    cluster.fake.host("n15").hold = true;
    cluster.fake.show("n15");
    cluster.kill(15..17);
    cluster.run(secs(20));
    assert_eq!(cluster.asked, BTreeMap::new());
    cluster.fake.feed(Input::Paused(false));
    cluster.run(secs(20));
    assert_eq!(cluster.asked.get("n15"), None);
    assert_eq!(cluster.asked.get("n16"), Some(&1));
}

#[test]
fn requests_keep_to_the_rate_limit() {
    let mut cluster = Cluster::new(700, &["a", "b", "c"]);
    for index in 400..700 {
        cluster.fake.host(&format!("n{index}")).side = 1;
    }
    cluster.run(secs(3));
    let limit = u128::from(REQUEST_BURST) + 3_000 / REQUEST_INTERVAL.as_millis();
    let asked = cluster.asked.values().sum::<usize>() as u128;
    assert!((100..=limit).contains(&asked), "{asked}");
    cluster.run(secs(12));
    assert_eq!(
        cluster.fake.writes,
        [],
        "nodes that were not asked yet wait"
    );
}
