//! Kubeconfigs that kubectl accepts: the plugin works with each, or names the cause and a workaround.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use swimlet_rig::{ControlPlane, Options, User, kubectl_command};
use temp_dir::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

const P256: &str = "ecparam -name prime256v1 -genkey -noout";

/// A folder with a CA that the API server trusts for clients.
struct Lab(TempDir);

impl Lab {
    fn new() -> Self {
        let lab = Self(TempDir::new().unwrap());
        lab.openssl(&format!("{P256} -out ca.key"));
        lab.openssl("req -x509 -new -key ca.key -subj /CN=ca -out ca.crt");
        lab
    }

    fn openssl(&self, arguments: &str) -> Vec<u8> {
        let mut openssl = std::process::Command::new("openssl");
        let output = openssl
            .args(arguments.split(' '))
            .current_dir(self.0.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{arguments}: {output:?}");
        output.stdout
    }

    /// An admin with a key from the command `generate`, and a certificate of that X.509 version.
    fn user(&self, generate: &str, version: u8) -> Value {
        let key = self.openssl(generate);
        std::fs::write(self.0.child("user.key"), &key).unwrap();
        std::fs::write(self.0.child("v3"), "extendedKeyUsage=clientAuth").unwrap();
        self.openssl("req -new -key user.key -subj /CN=admin/O=system:masters -out user.csr");
        let sign = match version {
            3 => "x509 -req -extfile v3",
            // From 3.2 on, OpenSSL issues version 1 only on request.
            _ if self.openssl("version").as_slice() >= b"OpenSSL 3.2".as_slice() => {
                "req -x509v1 -config /dev/null"
            }
            _ => "x509 -req",
        };
        self.openssl(&format!(
            "{sign} -in user.csr -CA ca.crt -CAkey ca.key -out user.crt"
        ));
        let text = String::from_utf8(self.openssl("x509 -in user.crt -text")).unwrap();
        assert!(text.contains(&format!("Version: {version}")), "{text}");
        json!({
            "client-certificate-data": BASE64_STANDARD.encode(self.openssl("x509 -in user.crt")),
            "client-key-data": BASE64_STANDARD.encode(key),
        })
    }

    fn kubeconfig(&self, name: &str, cluster: &Value, user: &Value) -> PathBuf {
        let config = swimlet_rig::kubeconfig_of(cluster, user);
        std::fs::write(self.0.child(name), config.to_string()).unwrap();
        self.0.child(name)
    }
}

/// Runs a command that needs permissions, and returns its error message if it fails.
async fn swimlet(kubeconfig: &Path, flags: &[&str]) -> Result<(), String> {
    let mut swimlet = Command::new(env!("CARGO_BIN_EXE_swimlet"));
    swimlet
        .arg("impact")
        .arg("--kubeconfig")
        .arg(kubeconfig)
        .args(flags);
    let output = swimlet.output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    output.status.success().then_some(()).ok_or(text)
}

/// Follows the manual's steps, on a free port.
async fn through_proxy(kubeconfig: &Path) -> Result<(), String> {
    let mut proxy = kubectl_command(kubeconfig).unwrap();
    let mut proxy = proxy
        .args(["proxy", "--port=0"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(proxy.stdout.take().unwrap()).lines();
    let line = lines.next_line().await.unwrap().unwrap();
    let server = format!("--server=http://{}", line.rsplit(' ').next().unwrap());
    let file = kubeconfig.with_extension("proxy");
    for (verb, flag) in [
        ("set-cluster", &*server),
        ("set-context", "--cluster=proxy"),
    ] {
        let output = kubectl_command(&file)
            .unwrap()
            .args(["config", verb, "proxy", flag])
            .output()
            .await;
        assert!(output.unwrap().status.success());
    }
    swimlet(&file, &["--context=proxy"]).await
}

/// A user whose credential plugin prints this status.
fn plugin(status: &Value) -> Value {
    let credential = json!({ "apiVersion": "client.authentication.k8s.io/v1beta1",
        "kind": "ExecCredential", "spec": {}, "status": status });
    json!({ "exec": { "apiVersion": credential["apiVersion"], "command": "echo",
        "args": [credential.to_string()], "env": null, "interactiveMode": "IfAvailable",
        "provideClusterInfo": false } })
}

/// Each shape's name, cluster and user, and the cause if the plugin refuses it.
async fn shapes(
    lab: &Lab,
    cluster: &ControlPlane,
) -> Vec<(&'static str, Value, Value, Option<&'static str>)> {
    let admin =
        kube::config::Kubeconfig::read_from(cluster.kubeconfig(&User::Admin).await.unwrap());
    let token = json!(admin.unwrap().auth_infos[0].auth_info);
    let exec = plugin(&token);
    let issued = lab.user(P256, 1);
    let pem = |key: &str| {
        let pem = BASE64_STANDARD.decode(issued[key].as_str().unwrap());
        String::from_utf8(pem.unwrap()).unwrap()
    };
    let issued = json!({ "clientCertificateData": pem("client-certificate-data"),
        "clientKeyData": pem("client-key-data") });
    let trust = || json!({ "certificate-authority": cluster.ca_file() });
    let leaf = json!({ "certificate-authority": cluster.host().folder().join("serving.crt") });
    let named =
        json!({ "certificate-authority": cluster.ca_file(), "tls-server-name": "localhost" });
    let mut wrapped = lab.user(P256, 3);
    for data in wrapped.as_object_mut().unwrap().values_mut() {
        let (first, rest) = data.as_str().unwrap().split_at(76);
        *data = json!(format!("{first}\n{rest}\n"));
    }
    let empty = json!({ "token": token["token"], "client-certificate-data": "", "client-key-data": "",
        "client-certificate": "", "client-key": "", "tokenFile": "" });
    let p521 = lab.user("ecparam -name secp521r1 -genkey", 3);
    let short = lab.user("genrsa 1024", 3);
    vec![
        ("k3s", trust(), lab.user(P256, 3), None),
        (
            "kubeadm",
            trust(),
            lab.user("genrsa -traditional 2048", 3),
            None,
        ),
        ("microk8s", trust(), lab.user("genrsa 2048", 1), None),
        (
            "ed25519",
            trust(),
            lab.user("genpkey -algorithm ed25519", 3),
            None,
        ),
        (
            "insecure",
            json!({ "insecure-skip-tls-verify": true }),
            token.clone(),
            None,
        ),
        ("server-name", named, token.clone(), None),
        ("eks", trust(), exec, None),
        ("teleport", trust(), plugin(&issued), None),
        ("wrapped", trust(), wrapped, None),
        ("empty", trust(), empty, None),
        ("p521", trust(), p521, None),
        ("rsa-1024", trust(), short, Some("the client key must be")),
        ("leaf", leaf, token, Some("must be the CA that signed")),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plugin_works_where_kubectl_does_or_names_a_workaround() {
    let (lab, mut options) = (Lab::new(), Options::machine());
    let client_ca = format!("--client-ca-file={}/ca.crt", lab.0.path().display());
    options.api_server_flags.push(client_ca);
    let cluster = ControlPlane::start(options).await.unwrap();
    let server = json!(format!("https://{}", cluster.address()));
    for (name, mut entry, user, cause) in shapes(&lab, &cluster).await {
        entry["server"] = server.clone();
        let file = lab.kubeconfig(name, &entry, &user);
        let output = kubectl_command(&file)
            .unwrap()
            .args(["get", "--raw=/api/v1/nodes"])
            .output()
            .await
            .unwrap();
        assert!(output.status.success(), "{name}: {output:?}");
        let mut result = swimlet(&file, &[]).await;
        if let Some(cause) = cause {
            let error = result.unwrap_err();
            assert!(
                error.contains(cause) && error.contains("kubectl proxy"),
                "{name}: {error}"
            );
            result = through_proxy(&file).await;
        }
        assert_eq!(result, Ok(()), "{name}");
    }

    let entry = json!({ "server": server, "certificate-authority": cluster.ca_file() });
    for version in [1, 3] {
        let mut user = lab.user(P256, version);
        user["client-key-data"] = lab.user(P256, version)["client-key-data"].take();
        let error = swimlet(&lab.kubeconfig("wrong-key", &entry, &user), &[])
            .await
            .unwrap_err();
        assert!(version == 1 || error.contains("KeyMismatch"), "{error}");
    }
}
