use futures::future::join_all;
use http::Response;
use serde_json::Value;
use temp_dir::TempDir;

use super::*;

/// Prints a token that is the number of its runs.
const COUNTING: &str =
    r#": >> "$0"; read n < "$0"; n=$((n + 1)); echo $n > "$0"; echo "status: {token: '$n'}""#;

async fn login(folder: &TempDir, script: &str) -> Login {
    let mut config = Config::new("http://api.invalid".parse().unwrap());
    let exec = json!({ "command": "/bin/sh", "args": ["-c", script, folder.child("runs")] });
    config.auth_info.exec = serde_json::from_value(exec).unwrap();
    Login::new(config, Audience::Log).await.unwrap()
}

/// A client whose server answers with the user's credentials, and with the status in the path.
fn echo(login: &Login) -> Client {
    let build = |config: Config| {
        let user = json!(config.auth_info).to_string();
        let answer = move |request: Request<Body>| {
            let response = Response::builder().status(&request.uri().path()[1..]);
            std::future::ready(response.body(Body::from(user.clone().into_bytes())))
        };
        Ok::<_, BoxError>(Client::new(tower::service_fn(answer), "default"))
    };
    login.client(build).unwrap()
}

async fn user(client: &Client, status: u16) -> Value {
    let request = Request::get(format!("/{status}")).body(Body::empty());
    let response = client.send(request.unwrap()).await.unwrap();
    serde_json::from_slice(&response.into_body().collect_bytes().await.unwrap()).unwrap()
}

#[tokio::test]
async fn all_clients_share_one_run_after_a_rejection_or_an_expiry() {
    let folder = TempDir::new().unwrap();
    let login = login(&folder, COUNTING).await;
    let clients = [echo(&login), echo(&login)];
    let tokens = async || {
        let users = join_all(clients.iter().map(|client| user(client, 200))).await;
        Vec::from_iter(users.into_iter().map(|mut user| user["token"].take()))
    };
    user(&clients[0], 403).await;
    assert_eq!(tokens().await, ["1", "1"]);
    user(&clients[0], 401).await;
    assert_eq!(tokens().await, ["2", "2"]);

    let mut expired = Credential::parse(b"status: {token: old}").unwrap();
    expired.expiration_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
    *login.plugin.as_ref().unwrap().latest.lock().await = Arc::new(expired);
    assert_eq!(tokens().await, ["3", "3"]);
}

#[tokio::test]
async fn a_certificate_reaches_the_client() {
    let folder = TempDir::new().unwrap();
    let script = "echo 'status: {clientCertificateData: abc, clientKeyData: def, token: \"\"}'";
    let client = echo(&login(&folder, script).await);
    let expected = json!({ "client-certificate-data": "YWJj", "client-key-data": "ZGVm" });
    assert_eq!(user(&client, 200).await, expected);
}

#[test]
fn the_expiry_is_read() {
    let output =
        br#"{"status": {"token": "t", "expirationTimestamp": "2100-01-01T01:00:00+01:00"}}"#;
    let expiry = Credential::parse(output).unwrap().expiration_timestamp;
    assert_eq!(expiry.unwrap().0.as_second(), 4_102_444_800);
}
