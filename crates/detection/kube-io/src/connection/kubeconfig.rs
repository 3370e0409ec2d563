//! Loads a kubeconfig the way kubectl does.
//!
//! kube differs in these ways: a missing file in `KUBECONFIG` is an error, an empty
//! `current-context` overrides that of the next file, an empty field counts as set, base64 must be
//! on one line, `socks5h` is unknown, and `NO_PROXY` must have no empty entry and is matched against
//! the proxy's address instead of the server's. Its errors quote the file.

mod file;

use std::io;
use std::path::{Path, PathBuf};

use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use kube::Config;
use kube::config::{AuthInfo, Cluster, ExecAuthCluster};

use self::file::Files;
pub use self::file::documents;

/// Hosts that are never proxied, as in Go.
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

/// Why a kubeconfig cannot be used. No message quotes a credential.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No file was named, and there is no default.
    #[error("cannot find a kubeconfig without a home directory")]
    NoHome,
    /// A file is missing or unreadable.
    #[error("cannot read the kubeconfig {}: {}", .0.display(), .1)]
    Read(PathBuf, io::Error),
    /// No context was named, and there is no default.
    #[error("the kubeconfig has no current context")]
    NoCurrentContext,
    /// No file defines this context.
    #[error("the kubeconfig has no context {0:?}")]
    NoContext(String),
    /// A file is malformed, or an entry in use is.
    #[error("{0}")]
    Invalid(String),
}

/// A client configuration, and where in the kubeconfig its credentials are stored.
#[derive(Debug)]
pub struct Loaded {
    /// The configuration of the chosen context.
    pub config: Config,
    /// The name of the context's user, if it has one.
    pub user: Option<String>,
    /// The files that were read. The first that has the user defines it.
    pub files: Vec<PathBuf>,
}

/// Reads the file at `path`, or else the files in `KUBECONFIG`, or else `~/.kube/config`. Uses
/// `context`, or else the current context.
///
/// # Errors
/// If the file or context is missing or invalid.
pub(crate) async fn read(path: Option<&Path>, context: Option<String>) -> Result<Config, Error> {
    Ok(load(path, context).await?.config)
}

/// Like [`read`], for callers that write refreshed credentials back.
///
/// # Errors
/// As for [`read`].
pub async fn load(path: Option<&Path>, context: Option<String>) -> Result<Loaded, Error> {
    let files = match path {
        Some(path) => vec![path.to_owned()],
        None => default_paths()?,
    };
    let all = Files::read(&files)?;
    let name = context.or(all.current_context());
    let name = name.ok_or(Error::NoCurrentContext)?;
    let context = all.context(&name)?;
    let context = context.ok_or_else(|| Error::NoContext(name.clone()))?;
    let invalid = |why: String| {
        let paths = Vec::from_iter(files.iter().map(|path| path.to_string_lossy()));
        Error::Invalid(format!("{}, context {name:?}: {why}", paths.join(", ")))
    };
    let cluster_name = context.cluster.unwrap_or_default();
    let cluster = all.cluster(&cluster_name)?;
    let cluster =
        cluster.ok_or_else(|| invalid(format!("there is no cluster {cluster_name:?}")))?;
    let user = all.user(context.user.as_deref().unwrap_or_default())?;
    let mut config = configure(&cluster, user.unwrap_or_default()).map_err(invalid)?;
    if let Some(namespace) = context.namespace {
        config.default_namespace = namespace;
    }
    Ok(Loaded {
        config,
        user: context.user,
        files,
    })
}

/// Returns the user of this name, if the file defines one.
///
/// # Errors
/// If the file or the user is invalid.
pub fn user(path: &Path, name: &str) -> Result<Option<AuthInfo>, Error> {
    Files::read(&[path.to_owned()])?.user(name)
}

/// Removes `user:password@` from a URL. The HTTP client does not send it, and messages name the URL.
#[must_use]
pub fn without_login(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    let authority = rest.split('/').next().unwrap_or_default();
    let host = authority.rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}{}", &rest[host..])
}

/// Replaces `Config::from_custom_kubeconfig`, which reads the proxy variables and fails on values
/// that kubectl accepts.
fn configure(cluster: &Cluster, user: AuthInfo) -> Result<Config, String> {
    let server = without_login(cluster.server.as_ref().ok_or("the cluster has no server")?);
    if !server.contains("://") {
        return Err(format!(
            "the server {server:?} has no scheme; write https://{server}"
        ));
    }
    let mut config = Config::new(server.parse().map_err(|_| "the server is not a URL")?);
    config.proxy_url = match cluster.proxy_url.as_deref().map(proxy_url) {
        Some(url) => Some(url.parse().map_err(|_| "proxy-url is not a URL")?),
        None => proxy_to(&config.cluster_url),
    };
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify.unwrap_or_default();
    config.disable_compression = cluster.disable_compression.unwrap_or_default();
    config.tls_server_name.clone_from(&cluster.tls_server_name);
    // This reads the CA from its file or from base64.
    let resolved = ExecAuthCluster::try_from(cluster).map_err(|error| error.to_string())?;
    if let Some(bundle) = &resolved.certificate_authority_data {
        let mut blocks = pem::parse_many(bundle).map_err(|_| "certificate-authority is not PEM")?;
        blocks.retain(|block| block.tag() == "CERTIFICATE");
        config.root_cert = Some(blocks.into_iter().map(pem::Pem::into_contents).collect());
    }
    config.auth_info = with_valid_token(user)?;
    if let Some(exec) = &mut config.auth_info.exec {
        exec.cluster = exec.provide_cluster_info.then_some(resolved);
    }
    Ok(config)
}

/// kube panics if a token is not valid in a header, and keeps the line break at the end of a file.
fn with_valid_token(mut user: AuthInfo) -> Result<AuthInfo, &'static str> {
    if let Some(Ok(text)) = user.token_file.as_ref().map(std::fs::read_to_string)
        && text.trim() != text
    {
        user.token = Some(text.trim().into());
    }
    // Only its serialized form reveals the token.
    let fields = serde_json::json!(user);
    let tokens = [
        &fields["token"],
        &fields["auth-provider"]["config"]["id-token"],
    ];
    let mut tokens = tokens.into_iter().filter_map(|token| token.as_str());
    if tokens.any(|token| HeaderValue::from_str(token).is_err()) {
        return Err("the user's token has a line break or another control character");
    }
    Ok(user)
}

/// Returns a proxy's URL as kube needs it. With `socks5`, kube and Go both let the proxy resolve names.
fn proxy_url(proxy: &str) -> String {
    match proxy.split_once("://") {
        None => format!("http://{proxy}"),
        Some(("socks5h", address)) => format!("socks5://{address}"),
        Some(_) => proxy.to_owned(),
    }
}

/// Returns the proxy that `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` select for `server`.
#[must_use]
pub fn proxy_to(server: &Uri) -> Option<Uri> {
    proxy(server, |name| std::env::var(name).ok())
}

/// Returns the existing files in `KUBECONFIG`, or else `~/.kube/config`.
fn default_paths() -> Result<Vec<PathBuf>, Error> {
    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let listed = std::env::split_paths(&listed).filter(|path| !path.as_os_str().is_empty());
    let (existing, missing): (Vec<_>, Vec<_>) = listed.partition(|path| path.exists());
    if !existing.is_empty() {
        return Ok(existing);
    }
    if !missing.is_empty() {
        // Reading them fails with an error that names the first.
        return Ok(missing);
    }
    let home = std::env::home_dir().ok_or(Error::NoHome)?;
    Ok(vec![home.join(".kube").join("config")])
}

/// Returns the proxy that the environment variables select for `server`.
fn proxy(server: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<Uri> {
    let either = |name: &str| {
        let names = [name.to_owned(), name.to_lowercase()];
        let mut values = names.iter().filter_map(|name| variable(name));
        values.find(|value| !value.is_empty())
    };
    let is_https = server.scheme_str() == Some("https");
    let proxy = either(if is_https {
        "HTTPS_PROXY"
    } else {
        "HTTP_PROXY"
    })?;
    let proxy = proxy_url(&proxy);
    let no_proxy = either("NO_PROXY").unwrap_or_default();
    let mut direct = vec![LOOPBACK];
    for entry in no_proxy.split(',').map(str::trim) {
        match entry.rsplit_once(':') {
            _ if entry == "*" => return None,
            // `host:port`. An entry with more colons is an IPv6 address.
            Some((host, port)) if !host.contains(':') => {
                if port.parse().ok() == server.port_u16() {
                    direct.push(host);
                }
            }
            _ => direct.push(entry),
        }
    }
    // The matcher spells Go's `*.name` as `.name`.
    let direct = direct.join(",").replace("*.", ".");
    let matcher = Matcher::builder().all(&proxy).no(direct).build_lossy();
    matcher.intercept(server)?;
    proxy.parse().ok()
}

#[cfg(test)]
mod tests {
    use kube::config::{KubeConfigOptions, Kubeconfig};
    use temp_dir::TempDir;

    use super::*;

    const WORK: &str = "
current-context: ''
clusters: [{name: work, cluster: {server: https://work:6443, proxy-url: 'http://bastion:3128'}}]
contexts: [{name: work, context: {cluster: work}}]
";
    const HOME: &str = "
current-context: home
clusters: [{name: home, cluster: {server: https://home:6443}}]
contexts: [{name: home, context: {cluster: home}}]
";

    #[test]
    fn files_are_merged_and_an_empty_current_context_is_ignored() {
        let folder = TempDir::new().unwrap();
        let paths = [("work", WORK), ("home", HOME)].map(|(name, text)| {
            let path = folder.child(name);
            std::fs::write(&path, text).unwrap();
            path
        });
        let files = Files::read(&paths).unwrap();
        assert_eq!(files.current_context().as_deref(), Some("home"));
        for name in ["work", "home"] {
            assert!(files.cluster(name).unwrap().is_some(), "{name}");
        }
    }

    #[tokio::test]
    async fn every_setting_is_read_as_by_kube() {
        let folder = TempDir::new().unwrap();
        let path = folder.child("config");
        let block = |tag| pem::encode(&pem::Pem::new(tag, *b"content"));
        let bundle = ["CERTIFICATE", "OTHER", "CERTIFICATE"].map(block).concat();
        std::fs::write(folder.child("ca.pem"), bundle).unwrap();
        let text = "
current-context: a
clusters:
- name: c
  cluster: {server: 'https://c:6443/prefix', certificate-authority: ca.pem, tls-server-name: other,
    proxy-url: 'http://bastion:3128', insecure-skip-tls-verify: true, disable-compression: true}
contexts: [{name: a, context: {cluster: c, user: a, namespace: team}}]
users: [{name: a, user: {exec: {command: login, provideClusterInfo: true}}}]
";
        std::fs::write(&path, text).unwrap();
        let mut ours = read(Some(&path), None).await.unwrap();
        let proxy = ours.proxy_url.take().unwrap();
        assert_eq!(proxy, "http://bastion:3128/");
        let (file, options) = (
            Kubeconfig::read_from(path).unwrap(),
            KubeConfigOptions::default(),
        );
        let mut theirs = Config::from_custom_kubeconfig(file, &options)
            .await
            .unwrap();
        theirs.proxy_url = None;
        assert_eq!(format!("{ours:#?}"), format!("{theirs:#?}"));
    }

    #[tokio::test]
    async fn an_empty_path_is_unset_and_a_relative_one_is_resolved() {
        let folder = TempDir::new().unwrap();
        let path = folder.child("config");
        let text = "
clusters: [{name: c, cluster: {server: https://c:6443, certificate-authority: ''}}]
contexts: [{name: a, context: {cluster: c, user: a}}, {name: b, context: {cluster: c, user: b}}]
users:
- {name: a, user: {token: t, tokenFile: '', client-certificate: '', client-key: ''}}
- {name: b, user: {tokenFile: token}}
";
        std::fs::write(&path, text).unwrap();
        let config = read(Some(&path), Some("a".into())).await.unwrap();
        assert_eq!(config.root_cert, None);
        let user = serde_json::to_value(config.auth_info).unwrap();
        assert_eq!(user, serde_json::json!({ "token": "t" }));
        let config = read(Some(&path), Some("b".into())).await.unwrap();
        let token_file = config.auth_info.token_file.map(PathBuf::from);
        assert_eq!(token_file, Some(folder.child("token")));
    }

    #[test]
    fn proxy_variables_are_applied_as_by_kubectl() {
        let through = |server: &str, variables: &[(&str, &str)]| {
            let variable = |name: &str| {
                let mut variables = variables.iter();
                let found = variables.find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            };
            let found = proxy(&server.parse().unwrap(), variable);
            found.map(|uri| uri.to_string())
        };
        let corporate = [
            ("https_proxy", "proxy.corp:3128"),
            (
                "NO_PROXY",
                "127.0.0.1,.inside,*.corp, 10.0.0.0/8,api:6443,fd00::/8,",
            ),
        ];
        let proxied = Some("http://proxy.corp:3128/".to_owned());
        assert_eq!(through("https://k8s.cloud:6443", &corporate), proxied);
        for direct in [
            "https://127.0.0.1:6443",
            "https://localhost:6443",
            "https://api.inside",
            "https://api.corp",
            "https://10.1.2.3:6443",
            "https://api:6443",
            "https://[fd00::1]:6443",
            "http://k8s.cloud:8080",
        ] {
            assert_eq!(through(direct, &corporate), None, "{direct}");
        }
        assert_eq!(through("https://api:443", &corporate), proxied);
        let none = [("HTTPS_PROXY", "http://p:1"), ("no_proxy", "*")];
        assert_eq!(through("https://10.1.2.3:6443", &none), None);
        assert_eq!(through("https://k8s.cloud:6443", &[]), None);
        assert_eq!(
            through("https://127.0.0.1:6443", &[("HTTPS_PROXY", "http://p:1")]),
            None
        );
    }
}
