//! The `oidc` auth provider.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::servers::{ClientAuth, FUTURE, PAST, SECRET, Servers, id_token, refresh_token};
use super::{Workstation, finish};

const CA_DATA: &str = "idp-certificate-authority-data";

impl Workstation {
    /// A user whose ID token has expired. `changes` replaces settings, and a null removes one.
    fn oidc_user(&self, changes: &Value) -> Value {
        let mut config = json!({
            "idp-issuer-url": self.servers.issuer,
            CA_DATA: BASE64_STANDARD.encode(&self.servers.ca),
            "client-id": "cli",
            "client-secret": SECRET,
            "id-token": id_token(0, PAST),
            "refresh-token": refresh_token(0),
        });
        let settings = config.as_object_mut().unwrap();
        settings.extend(changes.as_object().unwrap().clone());
        settings.retain(|_, value| !value.is_null());
        json!({ "token": "unused", "auth-provider": { "name": "oidc", "config": config } })
    }

    async fn with_oidc(changes: Value) -> Self {
        let station = Self::new().await;
        station.configure(&station.oidc_user(&changes));
        station
    }

    fn stored(&self) -> Value {
        serde_saphyr::from_str(&fs::read_to_string(self.kubeconfig()).unwrap()).unwrap()
    }

    /// Runs `status`, which must fail with this message before it calls the API server.
    async fn fails_with(&self, message: &str) {
        let (code, text) = self.run(&["status"]).await;
        assert_eq!(code, 1, "{text}");
        assert!(text.contains(message), "{message:?} is not in: {text}");
        assert!(!text.contains("refresh+/=") && !text.contains(SECRET));
        assert!(self.servers.script().requests.is_empty());
    }
}

fn bearer(number: u32, expiry: u64) -> String {
    format!("Bearer {}", id_token(number, expiry))
}

fn tokens(number: u32) -> Value {
    json!({ "id-token": id_token(number, FUTURE), "refresh-token": refresh_token(number) })
}

/// Guards kubectl's login, which needs the rotated refresh token, and the rest of the file.
#[tokio::test]
async fn an_expired_token_is_refreshed_once_and_saved() {
    let station = Workstation::with_oidc(json!({})).await;
    let (link, file) = (station.kubeconfig(), station.home.child("dotfile"));
    // kubectl writes this name without quotes, and some YAML parsers take it for a boolean.
    let text = fs::read_to_string(&link).unwrap().replace("\"oN\"", " oN");
    fs::write(&file, text).unwrap();
    fs::remove_file(&link).unwrap();
    symlink(&file, &link).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();

    let (_, text) = station.run(&["status", "--as=jo"]).await;
    station.run(&["doctor", "--as=jo"]).await;
    let servers = &station.servers;
    assert_eq!(servers.seen("authorization"), [bearer(1, FUTURE)], "{text}");
    assert_eq!(servers.seen("impersonate-user"), ["jo"]);
    assert_eq!(servers.script().refreshes, 1);
    let expected = station.document(&station.oidc_user(&tokens(1)));
    assert_eq!(station.stored(), expected);
    assert!(link.is_symlink() && !link.with_added_extension("lock").exists());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o640);
}

#[tokio::test]
async fn tokens_are_saved_in_an_untidy_kubeconfig() {
    let station = Workstation::with_oidc(json!({})).await;
    let text = fs::read_to_string(station.kubeconfig()).unwrap();
    let text = text.replace("\"contexts\":[", "\"contexts\":[{name: z, context: {}},");
    let text = text.replace(
        "\"server\":",
        "disable-compression: no, disable-compression: yes, \"server\":",
    );
    fs::write(station.kubeconfig(), text).unwrap();
    let (_, text) = station.run(&["status"]).await;
    assert_eq!(
        station.servers.seen("authorization"),
        [bearer(1, FUTURE)],
        "{text}"
    );
    let saved = fs::read_to_string(station.kubeconfig()).unwrap();
    assert!(saved.contains("disable-compression: true") && saved.contains(&refresh_token(1)));
}

/// Guards `dashboard`, which outlives its token.
#[tokio::test]
async fn concurrent_requests_share_one_refresh_when_the_token_expires_later() {
    let station = Workstation::with_oidc(json!({})).await;
    // One token for connecting, and one for the version. Then four requests start together.
    station.servers.script().expiries = [PAST, PAST].into();
    let (_, text) = station.run(&["status"]).await;
    let seen = station.servers.seen("authorization");
    assert_eq!(seen, [bearer(2, PAST), bearer(3, FUTURE)], "{text}");
    assert_eq!(station.servers.script().requests.len(), 5, "{text}");
}

#[tokio::test]
async fn tokens_that_kubectl_saved_meanwhile_are_used() {
    let station = Workstation::with_oidc(json!({})).await;
    let saved = station.document(&station.oidc_user(&tokens(7)));
    station.servers.script().expiries = [PAST, PAST].into();
    station.servers.script().rewrite = Some((station.kubeconfig(), saved.to_string()));
    let (_, text) = station.run(&["status"]).await;
    let seen = station.servers.seen("authorization");
    assert_eq!(seen, [bearer(2, PAST), bearer(7, FUTURE)], "{text}");
}

#[tokio::test]
async fn tokens_are_saved_in_the_file_that_defines_the_user() {
    let station = Workstation::with_oidc(json!({})).await;
    let [before, after] = ["before", "after"].map(|name| station.home.child(name));
    let shadowed = fs::read_to_string(station.kubeconfig()).unwrap();
    fs::write(&before, "current-context: work\n").unwrap();
    fs::write(&after, &shadowed).unwrap();
    let files = std::env::join_paths([&before, &station.kubeconfig(), &after]).unwrap();
    finish(station.command(&["status"]).env("KUBECONFIG", files)).await;
    let expected = station.document(&station.oidc_user(&tokens(1)));
    assert_eq!(station.stored(), expected);
    assert_eq!(fs::read_to_string(after).unwrap(), shadowed);
}

#[tokio::test]
async fn the_usual_variants_of_a_login_are_refreshed() {
    for (client_auth, changes) in [
        (ClientAuth::Body, json!({})),
        (ClientAuth::Public, json!({ "client-secret": null })),
        (ClientAuth::Basic, json!({ "id-token": null })),
        (
            ClientAuth::Basic,
            json!({ CA_DATA: null, "idp-certificate-authority": "ca.pem" }),
        ),
    ] {
        let station = Workstation::with_oidc(changes.clone()).await;
        station.servers.script().client_auth = client_auth;
        fs::write(station.home.child("ca.pem"), &station.servers.ca).unwrap();
        let (_, text) = finish(
            station
                .command(&["status"])
                .current_dir(station.home.path()),
        )
        .await;
        let seen = station.servers.seen("authorization");
        assert_eq!(seen, [bearer(1, FUTURE)], "{changes}: {text}");
    }
}

#[tokio::test]
async fn a_token_that_is_valid_or_cannot_be_refreshed_is_sent_as_it_is() {
    for changes in [
        json!({ "id-token": id_token(0, FUTURE) }),
        json!({ "id-token": "opaque" }),
        json!({ "id-token": id_token(0, PAST), "refresh-token": null }),
    ] {
        let station = Workstation::with_oidc(changes.clone()).await;
        let before = fs::read(station.kubeconfig()).unwrap();
        station.run(&["status"]).await;
        let expected = format!("Bearer {}", changes["id-token"].as_str().unwrap());
        assert_eq!(station.servers.seen("authorization"), [expected]);
        assert_eq!(fs::read(station.kubeconfig()).unwrap(), before);
    }
}

#[tokio::test]
async fn a_response_with_one_token_leaves_the_other_in_place() {
    let station = Workstation::with_oidc(json!({})).await;
    station.servers.script().omit = "refresh_token";
    station.run(&["status"]).await;
    let user = station.oidc_user(&json!({ "id-token": id_token(1, FUTURE) }));
    assert_eq!(station.stored(), station.document(&user));

    let station = Workstation::with_oidc(json!({})).await;
    station.servers.script().omit = "id_token";
    station.fails_with("returned no ID token").await;
    let user = station.oidc_user(&json!({ "refresh-token": refresh_token(1) }));
    assert_eq!(station.stored(), station.document(&user));
}

#[tokio::test]
async fn a_failed_refresh_names_its_cause_and_changes_nothing() {
    let other = Servers::start().await;
    let other_ca = BASE64_STANDARD.encode(&other.ca);
    for (changes, message) in [
        (
            json!({ "refresh-token": refresh_token(9) }),
            "used; log in again",
        ),
        (json!({ "client-secret": "wrong" }), "invalid_client"),
        (json!({ "client-id": null }), "has no client-id"),
        (json!({ CA_DATA: other_ca }), "invalid peer certificate"),
        (json!({ CA_DATA: "e30=" }), "not a PEM certificate"),
        (json!({ "idp-issuer-url": other.api }), "no token endpoint"),
        (json!({ "idp-issuer-url": "/realm" }), "not an absolute URL"),
    ] {
        let station = Workstation::with_oidc(changes).await;
        let before = fs::read(station.kubeconfig()).unwrap();
        station.fails_with(message).await;
        assert_eq!(fs::read(station.kubeconfig()).unwrap(), before);
    }
}

#[tokio::test]
async fn an_https_issuer_cannot_name_a_plain_token_endpoint() {
    let station = Workstation::with_oidc(json!({})).await;
    station.servers.script().token_endpoint = station.servers.api.clone();
    station.fails_with("does not use HTTPS").await;
}

#[tokio::test]
async fn the_refresh_token_is_not_used_if_its_successor_cannot_be_saved() {
    let station = Workstation::with_oidc(json!({})).await;
    let lock = station.kubeconfig().with_added_extension("lock");
    fs::write(&lock, "").unwrap();
    station.fails_with("config.lock exists").await;
    assert_eq!(station.servers.script().refreshes, 0);
    assert!(lock.exists());
}
