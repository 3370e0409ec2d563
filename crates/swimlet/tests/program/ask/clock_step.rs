//! An aggregator issues its certificate before its host's clock is set. A preloaded library shifts
//! the clock of that process alone.

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde_json::from_value;
use tokio::time::Instant;

use super::*;

const LIBRARY: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/program/ask/late_clock.c"
);

async fn create_empty_ca(place: &Place) {
    let (client, params) = (place.fake_api.client().unwrap(), PostParams::default());
    let empty = json!({"metadata": {"name": "swimlet-ca"}});
    let (secret, bundle) = (from_value(empty.clone()), from_value(empty));
    let secrets = Api::<Secret>::namespaced(client.clone(), NAMESPACE);
    secrets.create(&params, &secret.unwrap()).await.unwrap();
    let bundles = Api::<ConfigMap>::namespaced(client, NAMESPACE);
    bundles.create(&params, &bundle.unwrap()).await.unwrap();
}

/// An aggregator with the built-in CA, which joins through the place's address.
fn aggregator(place: &Place, name: &str, address: &str, log: &str) -> Command {
    std::fs::create_dir(place.folder.child(name)).unwrap();
    let mut command = swimlet(place.folder.path());
    command
        .current_dir(place.folder.path())
        .args(["aggregator", "--cluster-id=test", "--kubeconfig=kubeconfig"])
        .args(["--name", name, "--state-dir", name, "--advertise", address])
        .arg(format!("--admin-bind={address}:10273"))
        .arg(format!("--seeds={}:10271", place.address))
        .stderr(std::fs::File::create(place.folder.child(log)).unwrap());
    command
}

/// Each wait ends long before the periodic check of the certificate.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs the C compiler; `.ci/run` includes it"]
async fn status_reports_an_expired_certificate_and_the_mesh_forms_once_the_clock_is_set() {
    let mut place = Place::new(43).await;
    let (library, late) = (place.folder.child("clock.so"), place.folder.child("late"));
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", LIBRARY, "-o"]);
    assert!(compile.arg(&library).status().unwrap().success());
    std::fs::write(&late, "").unwrap();
    create_empty_ca(&place).await;
    let mut leader = aggregator(&place, "node-1", &place.address, "log");
    leader.env("LD_PRELOAD", library).env("LATE_WHILE", &late);
    place.aggregator = Some(leader.spawn().unwrap());
    place.pod().await;
    place.until("status to report the certificate", |place| {
        let page = words(&place.ask(&["status"]));
        page.contains("the certificate of the aggregator on node-1 has expired")
    });

    let peer = aggregator(&place, "node-2", &format!("{}0", place.address), "peer");
    let mut peer = tokio::process::Command::from(peer);
    peer.env("SWIMLET_LOG_LEVEL", "debug");
    let _peer = peer.kill_on_drop(true).spawn().unwrap();
    place.until("the peer to reject the certificate", |place| {
        let log = std::fs::read_to_string(place.folder.child("peer"));
        log.unwrap().contains("expired according to")
    });
    // The start of the CA's watches causes checks of the certificate too.
    tokio::time::sleep(Duration::from_secs(3)).await;

    std::fs::remove_file(late).unwrap();
    let stepped = Instant::now();
    place.until("one mesh", |place| {
        let page = words(&place.ask(&["status", "--verbose"]));
        page.contains("State Working") && page.contains("other aggregators: 1 alive")
    });
    eprintln!("the mesh formed {:.1?} after the step", stepped.elapsed());
}
