//! A query that arrives while the aggregator starts, as `doctor` does straight after `helm install`.

use std::io::{BufRead, BufReader};

use k8s_openapi::api::core::v1::{ConfigMap, Secret};

use super::*;

/// Sends a request on a connection that stays open, and returns the response's head in lower case.
fn head(connection: &mut BufReader<TcpStream>, path: &str) -> String {
    let request = format!("HEAD {path} HTTP/1.1\r\nHost: a\r\n\r\n");
    connection.get_mut().write_all(request.as_bytes()).unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(connection.read_line(&mut head).unwrap(), 0, "closed");
    }
    head.to_lowercase()
}

/// The API server keeps such a connection for as long as commands follow each other.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_from_before_the_certificate_serves_v1_afterwards() {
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
    let connection = TcpStream::connect((place.address.as_str(), 10_273)).unwrap();
    let connection = &mut BufReader::new(connection);
    assert!(head(connection, "/livez").starts_with("http/1.1 200"));
    assert!(head(connection, "/v1/status").starts_with("http/1.1 503"));

    // The aggregator has been waiting for these two, in which it stores its CA.
    let (client, params) = (place.standin.client().unwrap(), PostParams::default());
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
    let response = head(connection, "/v1/status");
    assert!(response.starts_with("http/1.1 401"), "{response}");
}
