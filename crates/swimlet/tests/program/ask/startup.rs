//! A query that arrives while the aggregator starts, as `doctor` does straight after `helm install`.

use k8s_openapi::api::core::v1::{ConfigMap, Secret};

use super::*;

/// Returns the head of the response in lower case. It reads until the aggregator closes the connection,
/// so the API server cannot keep one from the time of the start.
fn head(place: &Place, path: &str) -> String {
    let mut connection = TcpStream::connect((place.address.as_str(), 10_273)).unwrap();
    write!(connection, "HEAD {path} HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let head = std::io::read_to_string(connection).unwrap().to_lowercase();
    assert!(head.contains("connection: close"), "{head}");
    head
}

#[tokio::test(flavor = "multi_thread")]
async fn v1_is_unavailable_until_the_aggregator_has_its_certificate() {
    let mut place = Place::new(43).await;
    let mut command = swimlet(place.folder.path());
    command
        .args(["aggregator", "--cluster-id=test", "--name=node-1"])
        .arg(format!("--advertise={}", place.address))
        .arg(format!("--admin-bind={}:10273", place.address))
        .args(["--ca-secret=swimlet-ca", "--state-dir"])
        .arg(place.folder.path())
        .arg("--kubeconfig")
        .arg(place.folder.child("kubeconfig"))
        .stderr(std::fs::File::create(place.folder.child("log")).unwrap());
    place.aggregator = Some(command.spawn().unwrap());
    place.pod().await;
    place.until("the aggregator to say that it starts", |place| {
        words(&place.ask(&["status"])).contains("the aggregator is starting")
    });
    assert!(head(&place, "/livez").starts_with("http/1.1 200"));
    assert!(head(&place, "/v1/status").starts_with("http/1.1 503"));

    // The aggregator has been waiting for these two, in which it stores its CA.
    let (client, params) = (place.fake_api.client().unwrap(), PostParams::default());
    let empty = json!({ "metadata": { "name": "swimlet-ca" } });
    let bundle: ConfigMap = serde_json::from_value(empty.clone()).unwrap();
    let bundles: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    bundles.create(&params, &bundle).await.unwrap();
    let secret: Secret = serde_json::from_value(empty).unwrap();
    let secrets: Api<Secret> = Api::namespaced(client, NAMESPACE);
    secrets.create(&params, &secret).await.unwrap();
    place.until("the aggregator to respond", |place| {
        place.ask(&["status"]).status.success()
    });
    let response = head(&place, "/v1/status");
    assert!(response.starts_with("http/1.1 401"), "{response}");
}
