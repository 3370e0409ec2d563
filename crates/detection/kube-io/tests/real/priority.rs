//! The shipped API Priority and Fairness objects, by the API server's own metrics.

use kube::Client;
use swimlet_kube_io::Mode;
use swimlet_rig::User;

use crate::make_node;
use swimlet_fixtures::control_plane::{apply, base, clients, control_plane, make_pod, metric};
use swimlet_fixtures::kube_client::{Running, config, decision, until};

/// Returns the seats that a priority level never lends.
async fn guaranteed_seats(admin: &Client, level: &str) -> f64 {
    let name = "apiserver_flowcontrol_lower_limit_seats";
    metric(admin, &format!("{name}{{priority_level=\"{level}\"}}")).await
}

async fn dispatched(admin: &Client, schema: &str, level: &str) -> f64 {
    let name = "apiserver_flowcontrol_dispatched_requests_total";
    let labels = format!("flow_schema=\"{schema}\",priority_level=\"{level}\"");
    metric(admin, &format!("{name}{{{labels}}}")).await
}

/// During a mass failure, renewals must not queue behind patches.
#[tokio::test]
async fn the_election_and_the_patches_use_different_priority_levels() {
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    make_node(&admin, "a").await;
    make_pod(&admin, "a", "web", Some("True")).await;
    let mut kube = Running::with_clients(clients(&cluster).await, config("agg-0", Mode::Enforce));
    let seen = kube.node("a").await;
    kube.leads().await;
    let before = dispatched(&admin, "swimlet", "swimlet").await;
    kube.write(&decision(&seen)).await;
    // The read of the Node and its patch.
    assert!(dispatched(&admin, "swimlet", "swimlet").await >= before + 2.0);

    // Every request for the Lease in the audit log must have gone through the election's level.
    let requests = || {
        let audit = cluster.audit().unwrap().into_iter();
        let election =
            audit.filter(|event| event.resource == "leases" && event.name == "swimlet-aggregator");
        u32::try_from(election.count()).unwrap()
    };
    let election = async || dispatched(&admin, "swimlet-election", "leader-election").await;
    let (counted, audited) = (election().await, requests());
    until("the leader has renewed", async || {
        requests() >= audited + 20
    })
    .await;
    let sent = requests() - audited;
    // The election has at most two requests in flight, which the first count may have included.
    let isolated = election().await - counted;
    assert!(isolated + 2.0 >= f64::from(sent), "{isolated} of {sent}");
}

/// Lent seats return only every 10 s, which is too late in a mass failure. The API
/// server charges a Node patch 5 ms of a seat for every 10 watchers.
#[tokio::test]
async fn enough_seats_are_never_lent() {
    const WATCHERS: f64 = 500.0;
    const SEAT_SECONDS: f64 = WATCHERS / 10.0 * 0.005;
    /// Half of the 10 s in which a zone is to be marked; reads and the patches themselves need the rest.
    const SECONDS: f64 = 5.0;
    let cluster = control_plane().await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let suffice_for = async |nodes: f64| {
        let what = format!("the seats suffice for a third of {nodes} Nodes");
        let needed = (nodes / 3.0 * SEAT_SECONDS / SECONDS).floor();
        until(&what, async || {
            guaranteed_seats(&admin, "swimlet").await >= needed
        })
        .await;
    };
    suffice_for(1_000.0).await;
    apply(&cluster, "-k", &base().join("../overlays/large")).await;
    suffice_for(5_000.0).await;
}
