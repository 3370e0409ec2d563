use kube::ResourceExt;
use serde_json::json;
use swimlet_verdict::{NodeRef, ReadyCondition, ReadyStatus};

use super::*;
use crate::connections::peers::tests::pod;

const ENFORCED: Controls = Controls {
    node_mark_delay: Duration::ZERO,
    is_paused: false,
    is_enforced: true,
};
const DELAYED: Controls = Controls {
    node_mark_delay: Duration::from_secs(60),
    ..ENFORCED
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
    let pods = vec![
        pod(false, &["10.244.1.2"], &[], json!({})),
        pod(true, &["10.0.0.1"], &[443], json!({})),
        pod(false, &["10.244.1.3"], &[], json!({"waits": "yes"})),
        pod(true, &["10.0.0.1"], &[5432], json!({"waits": "yes"})),
    ];
    let of_nodes = [("10.0.0.1".parse().unwrap(), 1)].into();
    let waits = |pod: &Pod| pod.labels().contains_key("waits");
    let listed = Listed::new(&suspect, &Listing { pods, api_port }, waits, &of_nodes);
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
    let now = Moment::ORIGIN + Duration::from_secs(second);
    let outage = case.outage(controls, now, Timestamp::UNIX_EPOCH);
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
    let mut case = case(Some(6443));
    assert_eq!(targets(&case, DELAYED, 5), API_SERVER);
    mark_node(&mut case);
    assert_eq!(targets(&case, DELAYED, 59), API_SERVER);
    assert_eq!(targets(&case, DELAYED, 60), EVERYTHING);
    assert_eq!(targets(&case, ENFORCED, 5), EVERYTHING);
    let id = |second| order(&case, DELAYED, second).unwrap().failure.id;
    assert_ne!(id(59), id(60));
}

#[test]
fn a_pod_that_waits_keeps_its_connections_until_the_node_is_marked_and_the_others_do_not() {
    let mut case = case(Some(6443));
    for second in [5, 100] {
        assert_eq!(
            targets(&case, ENFORCED, second),
            "[10.244.1.2] [10.0.0.1] [6443, 443]"
        );
        assert_eq!(targets(&case, DELAYED, second), API_SERVER);
    }
    let early = order(&case, ENFORCED, 5).unwrap().failure.id;
    mark_node(&mut case);
    assert_eq!(targets(&case, ENFORCED, 40), EVERYTHING);
    assert_ne!(order(&case, ENFORCED, 40).unwrap().failure.id, early);
}

#[test]
fn proof_that_the_machine_is_off_ends_the_delay() {
    let mut case = case(Some(6443));
    mark_node(&mut case);
    case.suspect.is_proven_off = true;
    assert_eq!(targets(&case, DELAYED, 5), EVERYTHING);
}

#[test]
fn a_worker_causes_no_order_during_its_delay() {
    assert_eq!(targets(&case(None), DELAYED, 5), "");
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
        let (mut case, mut controls) = (case(Some(6443)), DELAYED);
        change(&mut case.suspect, &mut controls);
        assert_eq!(targets(&case, controls, 5), "", "change {index}");
    }
}
