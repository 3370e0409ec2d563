//! The check of the connection cleaners.

use swimlet_api::v1::connections::{Cleaner, SERVICES_OUTSIDE_CONNTRACK};

use super::*;
use crate::doctor::cleaners::{Cleaners, PodState, describe};

/// Working cleaners on three nodes, after `change`.
fn enabled(change: impl FnOnce(&mut Cleaners)) -> impl FnOnce(&mut Facts) {
    let mut cleaners = Cleaners::default();
    for node in (1..=3).map(|index| node(index).name) {
        cleaners.pods.push((node.clone(), PodState::Ready));
        cleaners.connected.push(Cleaner {
            node,
            sees_pods: true,
            ..Cleaner::default()
        });
    }
    change(&mut cleaners);
    move |facts| facts.cleaners = Some(Ok(cleaners))
}

#[test]
fn a_cleaner_that_cannot_work_is_named_with_its_cause() {
    assert_eq!(findings(enabled(|_| {})), []);
    let warns = |words: &[&str], change: fn(&mut Cleaners)| {
        assert_only_finding(
            "connection cleaner",
            Health::Warning,
            words,
            enabled(change),
        );
    };
    let causes = [
        "on node-1: no CONFIG_INET_DIAG_DESTROY",
        "on node-2: its pod does not run (not a shared mount)",
        "on node-3: it has reached an aggregator before",
        "check UDP 10277",
    ];
    warns(&causes, |cleaners| {
        cleaners.connected.truncate(1);
        cleaners.connected[0].problem = Some("no CONFIG_INET_DIAG_DESTROY".to_owned());
        cleaners.pods[1].1 = PodState::NotRunning("not a shared mount".to_owned());
    });
    // Only the nodes with a client of the API server can see this.
    warns(
        &[
            "only direct connections",
            "node-2: neither conntrack nor Cilium's",
            "cleaner's log",
        ],
        |cleaners| {
            cleaners.connected[1].problem = Some(SERVICES_OUTSIDE_CONNTRACK.to_owned());
        },
    );
    warns(&["no cleaner pod runs"], |cleaners| {
        *cleaners = Cleaners::default()
    });
    warns(&["netnsDir"], |cleaners| {
        cleaners
            .connected
            .iter_mut()
            .for_each(|cleaner| cleaner.sees_pods = false);
    });
}

/// In observe mode, its Node stays Ready for most of a minute.
#[test]
fn the_port_is_not_blamed_for_a_cleaner_on_a_silent_host() {
    let names = |is_down: bool| {
        let found = findings(|facts| {
            enabled(|cleaners| cleaners.pods.push(("node-4".to_owned(), PodState::Ready)))(facts);
            facts.verdicts.as_mut().unwrap().nodes[3].name = "node-4".to_owned();
            let down = facts.down.get_or_insert_default();
            down.all.extend(is_down.then(|| "node-4".to_owned()));
        });
        Vec::from_iter(found.into_iter().map(|(name, ..)| name))
    };
    assert_eq!(names(false), ["connection cleaner"]);
    assert_eq!(names(true), ["nodes"]);
}

#[test]
fn the_port_is_not_blamed_for_a_cleaner_that_may_wait_for_the_ca() {
    let reason = |age_s: i64| {
        let pod = serde_json::json!({
            "metadata": {
                "labels": { "app.kubernetes.io/component": "connection-cleaner" },
                "creationTimestamp": now() - SignedDuration::from_secs(age_s),
            },
            "spec": { "nodeName": "node-4", "containers": [] },
            "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "False" }] },
        });
        let pod = describe(serde_json::from_value(pod).unwrap(), now());
        findings(enabled(|cleaners| cleaners.pods.extend(pod)))
            .remove(0)
            .2
    };
    let (new, old) = (reason(100), reason(600));
    assert!(new.contains("wait for the CA"), "{new}");
    assert!(!new.contains("UDP"), "{new}");
    for words in ["its log says why", "the CA, and UDP 10277"] {
        assert!(old.contains(words), "{old}");
    }
}
