//! Untidy kubeconfigs that kubectl accepts.

use std::fs;

use super::*;

const TIDY: &str = "\
current-context: work
clusters:
- {name: work, cluster: {server: 'SERVER'}}
contexts:
- {name: work, context: {cluster: work, user: me}}
users:
- name: me
  user:
    token: t
";

async fn assert_accepted(what: &str, encode: impl Fn(String) -> Vec<u8>) {
    let station = Workstation::new().await;
    let text = TIDY.replace("SERVER", &station.servers.api);
    fs::write(station.kubeconfig(), encode(text)).unwrap();
    fs::write(station.home.child(".kube/token"), "t\n").unwrap();
    let (_, text) = station.run(&["history"]).await;
    let seen = station.servers.seen("authorization");
    assert_eq!(seen, ["Bearer t"], "{what}: {text}");
}

#[tokio::test]
async fn incomplete_entries_repeated_keys_and_nulls_are_accepted() {
    for (old, new) in [
        (
            "contexts:",
            "contexts:\n- {name: z, context: {namespace: x}}",
        ),
        (
            "users:",
            "users:\n- {name: z, user: {auth-provider: {name: gcp, config: null}}}",
        ),
        (
            "users:",
            "users:\n- {name: z, user: {exec: {interactiveMode: Sometimes}}}",
        ),
        ("users:", "users:\n- {user: {token: other}}"),
        ("users:", "users:\n- null"),
        ("token: t", "token: t\ncurrent-context: work"),
        (
            "current-context:",
            "current-context: other\ncurrent-context:",
        ),
        ("token: t", "token: old\n    token: t"),
        (
            "token: t",
            "token: t\n    as: ''\n    as-groups: null\n    extensions: [{name: x}]",
        ),
        (
            "token: t",
            "token: t\n    exec: {command: x, args: [null], provideClusterInfo: null}",
        ),
        ("token: t", "tokenFile: token"),
        ("token: t", "<<: {token: t}"),
        ("{server:", "{insecure-skip-tls-verify: yes, server:"),
        (
            "current-context:",
            "---\npreferences: null\ncurrent-context:",
        ),
    ] {
        assert_accepted(new, |text| text.replace(old, new).into()).await;
    }
}

#[tokio::test]
async fn a_byte_order_mark_selects_the_encoding() {
    assert_accepted("UTF-8", |text| format!("\u{feff}{text}").into()).await;
    assert_accepted("UTF-16", |text| {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    })
    .await;
}
