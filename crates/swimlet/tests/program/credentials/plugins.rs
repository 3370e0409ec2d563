//! Credential plugins.

use std::fs;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;

use super::*;

/// A user whose plugin runs this shell script, with secrets among its arguments and variables.
pub(super) fn shell_user(script: &str) -> Value {
    json!({ "exec": {
        "apiVersion": "client.authentication.k8s.io/v1beta1",
        "command": "sh",
        "args": ["-c", script, "--client-secret=DUMMY-ARGUMENT"],
        "env": [{ "name": "KEY", "value": "DUMMY-VARIABLE" }],
    } })
}

#[tokio::test]
async fn a_command_runs_the_plugin_once() {
    let now = Timestamp::now();
    let minutes = |count: u64| Duration::from_secs(60 * count);
    // The second is within the minute in which kube would run the plugin for every request.
    let soon = now + Duration::from_secs(59);
    for expiry in [
        Some(soon),
        Some(now + minutes(14)),
        Some(now - minutes(1)),
        None,
    ] {
        let station = Workstation::new().await;
        let status =
            json!({ "token": "t", "expirationTimestamp": expiry.map(|it| it.to_string()) });
        let output = json!({ "kind": "ExecCredential", "status": status });
        let script = format!("echo run >> ~/runs; echo '{output}'");
        station.configure(&shell_user(&script));
        let (_, text) = station.run(&["doctor"]).await;
        let runs = fs::read_to_string(station.home.child("runs")).unwrap();
        assert_eq!(runs, "run\n", "{expiry:?}");
        assert_eq!(
            station.servers.seen("authorization"),
            ["Bearer t"],
            "{text}"
        );
        assert!(station.servers.script().requests.len() > 3, "{text}");
    }
}

#[tokio::test]
async fn a_plugin_gets_its_input_and_can_prompt_the_user() {
    let station = Workstation::new().await;
    let script = r#"echo "$KUBERNETES_EXEC_INFO" > ~/input; echo Open this page >&2
        echo "status: {token: $0+$KEY}""#;
    let mut user = shell_user(script);
    user["exec"]["provideClusterInfo"] = json!(true);
    station.configure(&user);
    let (_, text) = station.run(&["status"]).await;
    assert!(text.contains("Open this page"), "{text}");
    let token = "Bearer --client-secret=DUMMY-ARGUMENT+DUMMY-VARIABLE";
    assert_eq!(station.servers.seen("authorization"), [token]);
    let input = fs::read(station.home.child("input")).unwrap();
    let expected = json!({
        "apiVersion": "client.authentication.k8s.io/v1beta1",
        "kind": "ExecCredential",
        "spec": { "interactive": false, "cluster": { "server": station.servers.api } },
    });
    assert_eq!(serde_json::from_slice::<Value>(&input).unwrap(), expected);
}

#[tokio::test]
async fn a_user_with_a_token_needs_no_plugin() {
    let station = Workstation::new().await;
    let mut user = shell_user("exit 1");
    user["token"] = json!("t");
    station.configure(&user);
    let (_, text) = station.run(&["status"]).await;
    assert_eq!(
        station.servers.seen("authorization"),
        ["Bearer t"],
        "{text}"
    );
}
