//! When `doctor` advises fewer Leases, and how it judges them without an enforcing swimlet.

use std::time::Duration;

use swimlet_kube_io::LivenessSource;

use super::super::node_leases::Kubeadm;
use super::leases::{assert_check, check, configure};
use super::*;

fn uninstall(facts: &mut Facts) {
    facts.discovery = Default::default();
    (facts.verdicts, facts.down) = (None, None);
    facts.workloads.lacks_aggregators = true;
}

fn observe(facts: &mut Facts) {
    status(facts, 0).mode = "observe".to_owned();
}

#[test]
fn each_requirement_of_the_guide_is_checked() {
    assert_eq!(checks::unmet_requirements(&healthy()), [""; 0]);
    let faults: [(fn(&mut Facts), _); 7] = [
        (uninstall, "no aggregator responds"),
        (observe, "observe"),
        (
            |facts| {
                for index in 0..3 {
                    status(facts, index).leads = false;
                }
            },
            "no aggregator leads",
        ),
        (|facts| facts.discovery.aggregators.truncate(1), "only one"),
        (
            |facts| status(facts, 0).paused = Some(String::new()),
            "paused",
        ),
        (
            |facts| requests(status(facts, 0)).enabled = false,
            "do not work",
        ),
        (
            |facts| status(facts, 0).settings = Default::default(),
            "through Nodes",
        ),
    ];
    for (fault, words) in faults {
        let mut facts = healthy();
        fault(&mut facts);
        let unmet = checks::unmet_requirements(&facts);
        assert!(unmet.len() == 1 && unmet[0].contains(words), "{unmet:?}");
        let advice = check("regime", &[Some(40); 3], 180, fault);
        assert_check(advice, Health::Ok, &["do not reduce", words]);
    }
}

#[test]
fn slow_detection_is_reported_where_swimlet_is_absent_or_observes() {
    let absences: [(fn(&mut Facts), _); 2] = [(uninstall, "no aggregator"), (observe, "observe")];
    for (absence, why) in absences {
        let detection = |lease, grace| check("detection", &[Some(lease); 3], grace, absence);
        assert_eq!(detection(40, 50), None);
        assert_check(detection(40, 600), Health::Warning, &[why, "10 min"]);
        for (lease, grace) in [(200, 180), (86_400, 600)] {
            let words = [why, "first set nodeLeaseDurationSeconds: 40"];
            assert_check(detection(lease, grace), Health::Failed, &words);
        }
        let flapping = check("regime", &[Some(200); 3], 50, absence);
        assert_check(flapping, Health::Failed, &["flap"]);
    }
    let external = check("detection", &[None], 50, |facts| {
        uninstall(facts);
        facts.leases.controller.as_mut().unwrap().source = Some(LivenessSource::External);
    });
    assert_check(external, Health::Failed, &["detection is off"]);
    assert_eq!(check("detection", &[Some(200); 3], 180, |_| ()), None);
    let unknown = check("detection", &[Some(200); 3], 180, |facts| {
        uninstall(facts);
        facts.discovery.aggregators.push(AggregatorPod::default());
    });
    assert_eq!(unknown, None);
}

#[test]
fn only_a_large_cluster_is_advised_to_leave_the_default_leases() {
    let advice = |nodes: usize, change: fn(&mut Facts)| {
        let found = check("regime", &[], 50, |facts| {
            facts.nodes = Some((1..=nodes).map(node).collect());
            configure(facts, &vec![Some(40); nodes], 50);
            change(facts);
        });
        found.unwrap().next
    };
    for nodes in [5, 300] {
        assert_eq!(
            [advice(nodes, |_| ()), advice(nodes, observe)],
            [None, None]
        );
    }
    let large = advice(301, |_| ()).unwrap();
    assert!(large.contains("first set --node-monitor-grace-period=3m"));
    assert!(advice(301, observe).unwrap().starts_with("do not reduce"));
}

#[test]
fn a_node_that_was_down_on_the_way_back_is_named() {
    let found = |name| {
        check(name, &[Some(40), Some(86_400), Some(40)], 600, |facts| {
            facts.nodes.as_mut().unwrap()[1].ready = false;
            facts.leases.kubeadm = Some(Ok(Kubeadm {
                grace: Duration::from_mins(10),
                lease: Duration::from_secs(40),
                ..Kubeadm::default()
            }));
        })
    };
    let words = ["node-2 is down", "delete its Node"];
    assert_check(found("regime"), Health::Ok, &words);
    assert_check(found("kubeadm"), Health::Warning, &words);
    assert_eq!(found("kubeadm").unwrap().next, None);
}
