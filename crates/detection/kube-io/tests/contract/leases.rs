//! Live reads of Leases.

use std::time::Duration;

use swimlet_fake_api::{Answer, Matcher, Verb};
use swimlet_judge::{Input, LeaseRead, WriteOutcome};
use swimlet_kube_io::Mode;
use swimlet_kube_logic::LEASE_READS_MAX;

use crate::server::Server;
use crate::support::{Setup, kubelet, read, request_to, set_ready, start};
use swimlet_fixtures::kube_client::{Running, condition, decision, until};

/// The fingerprint changes while the kubelet runs, a 404 means no Lease, and a 500 a failed read.
pub(crate) async fn leases_are_read_live(server: Server) {
    let alive = kubelet(&server, "a", &[]).await;
    let mut kube = start(&server, Mode::Observe);
    let seen = kube.node("a").await;
    let first = lease(&mut kube, &seen.node).await;
    let LeaseRead::Renewed { fingerprint, .. } = first else {
        panic!("{first:?}")
    };
    loop {
        match lease(&mut kube, &seen.node).await {
            LeaseRead::Renewed {
                fingerprint: next, ..
            } if next != fingerprint => break,
            _ => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
    alive.kill().await.unwrap();
    // The API server may still apply a renewal that was in flight.
    until("the Lease is no longer renewed", async || {
        let still = lease(&mut kube, &seen.node).await;
        matches!(still, LeaseRead::Renewed { .. }) && lease(&mut kube, &seen.node).await == still
    })
    .await;
    let mut nobody = seen.node.clone();
    nobody.name = "nobody".parse().unwrap();
    assert_eq!(lease(&mut kube, &nobody).await, LeaseRead::None);
    let matcher = Matcher::any().verb(Verb::Get).resource("leases").name("a");
    // Two, because regime detection samples Leases too.
    server.answer_next(2, matcher, Answer::internal_error());
    assert_eq!(lease(&mut kube, &seen.node).await, LeaseRead::Failed);
}

pub(crate) async fn lease(kube: &mut Running, node: &swimlet_judge::NodeRef) -> LeaseRead {
    kube.handle.read_lease(node.clone()).unwrap();
    kube.next("the Lease", |input| match input {
        Input::Lease { read, .. } => Some(read),
        _ => None,
    })
    .await
}

/// The node recovered while its decision was queued, or while this machine was suspended without
/// its clocks showing it. Only the Lease has changed.
pub(crate) async fn a_lease_renewal_after_the_decision_prevents_the_mark(server: Server) {
    let Setup {
        server: _running,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Enforce, &[]).await;
    let LeaseRead::Renewed { fingerprint, .. } = lease(&mut kube, &seen.node).await else {
        panic!("it has a Lease")
    };
    let mut decision = decision(&seen);
    decision.evidence.lease = Some(fingerprint ^ 1);
    kube.assert_outcome(&decision, WriteOutcome::Superseded)
        .await;
    let ready = read(&client, "Node", "a").await;
    assert_eq!(condition(&ready, "Ready")["status"], "True");
    decision.evidence.lease = Some(fingerprint);
    kube.write(&decision).await;
}

/// The kubelet still reports its status, but no longer renews its Lease.
pub(crate) async fn an_abandoned_lease_counts_as_no_lease(server: Server) {
    let Setup {
        server: _running,
        client,
        mut kube,
        seen,
    } = Setup::of(server, Mode::Observe, &[]).await;
    let first = lease(&mut kube, &seen.node).await;
    assert!(matches!(first, LeaseRead::Renewed { .. }), "{first:?}");
    set_ready(&client, "a", "True", "KubeletReady", "2040-01-01T00:00:00Z").await;
    while kube.node("a").await.ready.unwrap().heartbeat == seen.ready.as_ref().unwrap().heartbeat {}
    assert_eq!(lease(&mut kube, &seen.node).await, LeaseRead::None);
}

pub(crate) async fn every_lease_read_gets_a_result_and_excess_reads_are_rejected(server: Server) {
    let Setup {
        server,
        mut kube,
        seen,
        ..
    } = Setup::of(server, Mode::Observe, &[]).await;
    let leases = request_to(Verb::Get, "leases").namespace("kube-node-lease");
    server.delay_all(leases, Duration::from_secs(1));
    for _ in 0..LEASE_READS_MAX {
        kube.handle.read_lease(seen.node.clone()).unwrap();
    }
    let refused = kube.handle.read_lease(seen.node.clone()).unwrap_err();
    let failed = Input::Lease {
        node: seen.node.clone(),
        read: LeaseRead::Failed,
    };
    assert_eq!(*refused, failed);
    for _ in 0..LEASE_READS_MAX {
        kube.next("an answer", |input| {
            matches!(input, Input::Lease { .. }).then_some(())
        })
        .await;
    }
    server.clear_answers();
    let read = lease(&mut kube, &seen.node).await;
    assert!(matches!(read, LeaseRead::Renewed { .. }), "{read:?}");
}
