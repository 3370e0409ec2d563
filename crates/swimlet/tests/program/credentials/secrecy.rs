//! Errors and logs name their cause, and no credential. Every secret here contains `DUMMY`.

use std::fs;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::plugins::shell_user;
use super::*;

const FENCER: [&str; 5] = [
    "fencer",
    "--node-name=n",
    "--admin-bind=127.0.0.1:0",
    "--log-level=trace",
    "--kubeconfig=.kube/config",
];

fn assert_no_secret(text: &str) {
    // The second is a secret in a list of bytes.
    for secret in ["DUMMY", "68, 85, 77, 77, 89"] {
        assert!(!text.contains(secret), "{text}");
    }
}

impl Workstation {
    /// Runs the commands and a server role, which must all fail with this message. Returns all output.
    async fn all_fail_with(&self, message: &str) -> String {
        let mut all = String::new();
        for args in [&["status"][..], &["doctor"], &["doctor", "-ojson"], &FENCER] {
            let (code, text) = finish(self.command(args).current_dir(self.home.path())).await;
            assert_no_secret(&text);
            let text = text.replace("\\\"", "\"");
            assert!(code != 0 && text.contains(message), "{message}: {text}");
            all += &text;
        }
        all
    }
}

#[tokio::test]
async fn a_failed_plugin_is_named_with_its_exit_code_or_install_hint() {
    let with = |script: &str, key: &str, value: &str| {
        let mut user = shell_user(script);
        user["exec"][key] = json!(value);
        user["exec"]["installHint"] = json!("Get it\nfrom the wiki.");
        user
    };
    let invalid = "\"sh\" printed no valid ExecCredential";
    for (user, message) in [
        (
            shell_user("echo DUMMY; exit 3"),
            "\"sh\" failed with exit code 3",
        ),
        (
            with("echo DUMMY >&2; exit 1", "interactiveMode", "Never"),
            "exit code 1",
        ),
        (
            shell_user("echo '{\"status\": {\"token\": \"DUMMY\"'"),
            invalid,
        ),
        (
            shell_user("echo 'status: {token: t, expirationTimestamp: DUMMY}'"),
            invalid,
        ),
        (shell_user("echo 'status: {clientKeyData: DUMMY}'"), invalid),
        (
            with("", "command", "absent --key=DUMMY"),
            "\"absent\" is not installed. Get it from the wiki.",
        ),
        (with("", "command", "/"), "\"/\" cannot be started"),
    ] {
        let station = Workstation::new().await;
        station.configure(&user);
        let text = station.all_fail_with(message).await;
        assert!(!text.contains("kubectl proxy"), "{text}");
    }
}

#[tokio::test]
async fn an_unusable_credential_is_not_quoted() {
    let one_line =
        BASE64_STANDARD.encode("-----BEGIN PRIVATE KEY----- DUMMY -----END PRIVATE KEY-----");
    let command = json!({ "cmd-path": "false", "cmd-args": "--key=DUMMY" });
    for (user, message) in [
        (json!({ "token": "DUMMY\n" }), "token has a line break"),
        (
            json!({ "token": ["DUMMY"] }),
            "line 1: the user \"me\" has an invalid field `token`",
        ),
        (
            json!({ "exec": { "env": "KEY=DUMMY" } }),
            "invalid field `exec`",
        ),
        (
            json!({ "tokenFile": "DUMMY" }),
            "cannot read the token file",
        ),
        (
            json!({ "client-certificate-data": "e30=", "client-key": "DUMMY" }),
            "client-key",
        ),
        (
            json!({ "client-certificate-data": "e30=", "client-key-data": one_line }),
            "not valid PEM",
        ),
        (
            json!({ "auth-provider": { "name": "gcp", "config": command } }),
            "exit status: 1",
        ),
    ] {
        let station = Workstation::new().await;
        station.configure(&user);
        station.all_fail_with(message).await;
    }
}

#[tokio::test]
async fn a_login_in_a_url_is_not_quoted() {
    for (key, url, message) in [
        ("proxy-url", "ftp://me:DUMMY@127.0.0.1", "proxy's scheme"),
        ("server", "me:DUMMY@127.0.0.1", "has no scheme"),
    ] {
        let station = Workstation::new().await;
        let mut document = station.document(&json!({}));
        document["clusters"][0]["cluster"][key] = json!(url);
        fs::write(station.kubeconfig(), document.to_string()).unwrap();
        station.all_fail_with(message).await;
    }
    let station = Workstation::new().await;
    let document = station.document(&json!({})).to_string();
    fs::write(station.kubeconfig(), document.replace("//", "//me:DUMMY@")).unwrap();
    let (_, text) = station.run(&["doctor"]).await;
    assert!(text.contains(&station.servers.api), "{text}");
    assert_no_secret(&text);
}

#[tokio::test]
async fn a_yaml_error_names_the_file_and_line() {
    let station = Workstation::new().await;
    let text = "users:\n- name: me\n  user:\n    token: DUMMY: x\n";
    fs::write(station.kubeconfig(), text).unwrap();
    station.all_fail_with(".kube/config, line 4").await;

    let mistaken = format!("--config={}", station.kubeconfig().display());
    let (_, text) = station.run(&["agent", &mistaken]).await;
    assert!(text.contains("is not a YAML mapping"), "{text}");
    assert_no_secret(&text);
}

#[tokio::test]
async fn a_servers_log_has_no_output_of_a_plugin_and_no_malformed_response() {
    let station = Workstation::new().await;
    station.configure(&shell_user("echo DUMMY >&2; echo 'status: {token: DUMMY}'"));
    // A fencer reads its Lease as it reads a Secret, and needs no policy for that.
    station.servers.script().lease = Some(json!({ "metadata": "DUMMY" }));
    let mut fencer = station.command(&FENCER);
    let fencer = fencer
        .current_dir(station.home.path())
        .stderr(Stdio::piped());
    let mut fencer = fencer.spawn().unwrap();
    let mut lines = BufReader::new(fencer.stderr.take().unwrap()).lines();
    let reported = async {
        loop {
            let line = lines.next_line().await.unwrap().unwrap();
            assert_no_secret(&line);
            if line.contains("invalid type: string (hidden)") {
                return;
            }
        }
    };
    let patience = std::time::Duration::from_secs(60);
    tokio::time::timeout(patience, reported).await.unwrap();
}
