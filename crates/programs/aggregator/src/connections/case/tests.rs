use serde_json::json;
use swimlet_judge::{DEFAULT_NODE_MARK_DELAY, NodeRef, ReadyCondition, ReadyStatus};

use super::*;
use crate::connections::peers::tests::pod;

const ENFORCED: Controls = Controls {
    node_mark_delay: DEFAULT_NODE_MARK_DELAY,
    is_paused: false,
    is_enforced: true,
};
const EVERYTHING: &str = "[10.244.1.2, 10.244.1.3] [10.0.0.1] [6443, 443, 5432]";
const API_SERVER: &str = "[] [10.0.0.1] [6443]";

/// A node that fell silent at second 0, and whose pods are marked.
fn case(api_port: Option<u16>) -> Case {
    let suspect = Suspect {
        node: NodeRef {
            name: "a".parse().unwrap(),
            uid: "u".into(),
        },
        unknown: None,
        is_pods_only: true,
        silent_since: Some(Moment::ORIGIN),
        is_unreachable: true,
        is_held: false,
        is_proven_off: false,
        host_answers: false,
        is_port_silent: true,
        kubelets: vec!["10.0.0.1:10250".parse().unwrap()],
        heard: Some(Moment::ORIGIN),
    };
    let mut pods = vec![
        pod(false, &["10.244.1.2"], &[], json!({})),
        pod(true, &["10.0.0.1"], &[443], json!({})),
        pod(false, &["10.244.1.3"], &[], json!({})),
        pod(true, &["10.0.0.1"], &[5432], json!({})),
    ];
    for (pod, name) in pods.iter_mut().zip(["web", "ingress", "db", "host-db"]) {
        (pod.metadata.namespace, pod.metadata.name) = (Some("n".into()), Some(name.into()));
    }
    let of_nodes = [("10.0.0.1".parse().unwrap(), 1)].into();
    let listed = Listed::new(&suspect, &Listing { pods, api_port }, &of_nodes);
    Case {
        suspect,
        answered: None,
        addresses: Addresses::Listed(Box::new(listed)),
    }
}

fn mark_node(case: &mut Case) {
    case.suspect.is_pods_only = false;
    case.suspect.unknown = Some(ReadyCondition {
        status: ReadyStatus::Unknown,
        reason: "NodeStatusUnknown".to_owned(),
        heartbeat: None,
        transition: Some(0),
        ours: false,
    });
}

fn order(case: &Case, controls: Controls, second: u64) -> Option<Outage> {
    order_with(case, controls, &[], second)
}

fn order_with(case: &Case, controls: Controls, replicas: &[&str], second: u64) -> Option<Outage> {
    let replicas = replicas.iter().map(|name| ("n".into(), (*name).into()));
    let now = Moment::ORIGIN + Duration::from_secs(second);
    let outage = case.outage(controls, &replicas.collect(), now, Timestamp::UNIX_EPOCH);
    outage.filter(Outage::is_dead)
}

/// The pods' addresses, the host's addresses and its ports.
fn targets(case: &Case, controls: Controls, second: u64) -> String {
    order(case, controls, second).map_or_else(String::new, |outage| {
        let pods = outage.failure.addresses;
        format!(
            "{pods:?} {:?} {:?}",
            outage.host_addresses, outage.host_ports
        )
    })
}

#[test]
fn only_the_api_server_is_left_before_the_node_mark_delay_has_ended() {
    let with_delay = |seconds| Controls {
        node_mark_delay: Duration::from_secs(seconds),
        ..ENFORCED
    };
    let mut case = case(Some(6443));
    assert_eq!(targets(&case, ENFORCED, 5), API_SERVER);
    // Kubernetes marks the Node before a long delay has ended.
    let long = with_delay(60);
    mark_node(&mut case);
    assert_eq!(targets(&case, long, 59), API_SERVER);
    assert_eq!(targets(&case, long, 60), EVERYTHING);
    assert_eq!(targets(&case, with_delay(0), 5), EVERYTHING);
    let id = |second| order(&case, long, second).unwrap().failure.id;
    assert_ne!(id(59), id(60));
}

#[test]
fn only_marked_replicas_lose_their_connections_before_the_node_is_marked() {
    let mut case = case(Some(6443));
    let early = order_with(&case, ENFORCED, &["web", "ingress"], 5).unwrap();
    assert_eq!(format!("{:?}", early.failure.addresses), "[10.244.1.2]");
    assert_eq!(*early.host_ports, [6443, 443]);
    let id = |case: &Case, replicas| order_with(case, ENFORCED, replicas, 9).unwrap().failure.id;
    assert_eq!(id(&case, &["web", "ingress"]), early.failure.id);
    assert_ne!(id(&case, &["web"]), early.failure.id);
    // swimlet marks a Node before its delay has ended if it has announced its shutdown.
    mark_node(&mut case);
    case.suspect.unknown.as_mut().unwrap().ours = true;
    assert_eq!(targets(&case, ENFORCED, 9), EVERYTHING);
}

#[test]
fn proof_that_the_machine_is_off_ends_the_delay() {
    let mut case = case(Some(6443));
    mark_node(&mut case);
    case.suspect.is_proven_off = true;
    assert_eq!(targets(&case, ENFORCED, 5), EVERYTHING);
}

#[test]
fn a_worker_without_replicas_causes_no_order_during_its_delay() {
    assert_eq!(targets(&case(None), ENFORCED, 5), "");
}

#[test]
fn each_condition_alone_keeps_the_connections_to_an_api_server() {
    let changes: [fn(&mut Suspect, &mut Controls); 5] = [
        |suspect, _| suspect.is_port_silent = false,
        |suspect, _| suspect.is_pods_only = false,
        |suspect, _| suspect.is_unreachable = false,
        |suspect, _| suspect.is_held = true,
        |_, controls| controls.is_paused = true,
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let (mut case, mut controls) = (case(Some(6443)), ENFORCED);
        change(&mut case.suspect, &mut controls);
        assert_eq!(targets(&case, controls, 5), "", "change {index}");
    }
}
