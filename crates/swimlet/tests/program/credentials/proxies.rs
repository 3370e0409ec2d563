//! Proxy settings that kubectl accepts.

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::*;

/// A name that only the proxy resolves.
const HOST: &str = "api.invalid";

/// Serves one client by RFC 1928, and connects it to `api`.
async fn socks5(mut client: TcpStream, api: String, needs_login: bool) -> std::io::Result<()> {
    let mut greeting = [0; 3];
    client.read_exact(&mut greeting).await?;
    assert_eq!(greeting, [5, 1, 0], "one method, without a login");
    if needs_login {
        return client.write_all(&[5, 0xff]).await;
    }
    client.write_all(&[5, 0]).await?;
    let mut request = [0; 5 + HOST.len() + 2];
    client.read_exact(&mut request).await?;
    assert_eq!(&request[5..][..HOST.len()], HOST.as_bytes());
    client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await?;
    let mut api = TcpStream::connect(api.trim_start_matches("http://")).await?;
    copy_bidirectional(&mut client, &mut api).await.map(drop)
}

/// Runs `status` with these settings, in which `PROXY` stands for the proxy's address. Returns
/// whether it reached the API server, and what it printed.
async fn status(cluster: Value, variables: &[(&str, &str)], needs_login: bool) -> (bool, String) {
    let workstation = Workstation::new().await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap().to_string();
    let mut document = workstation.document(&json!({ "token": "t" }));
    for (key, value) in cluster.as_object().unwrap() {
        document["clusters"][0]["cluster"][key] = value.clone();
    }
    let document = document.to_string().replace("PROXY", &address);
    std::fs::write(workstation.kubeconfig(), document).unwrap();
    let mut command = workstation.command(&["status"]);
    for (name, value) in variables {
        command.env(name, value.replace("PROXY", &address));
    }
    let mut clients = JoinSet::new();
    let serve = async {
        while let Ok((client, _)) = proxy.accept().await {
            clients.spawn(socks5(client, workstation.servers.api.clone(), needs_login));
        }
    };
    let (_, printed) = tokio::select! {
        finished = finish(&mut command) => finished,
        () = serve => panic!("the proxy stopped"),
    };
    (!workstation.servers.script().requests.is_empty(), printed)
}

#[tokio::test]
async fn no_proxy_may_end_in_a_comma() {
    let variables = [("HTTPS_PROXY", "http://PROXY"), ("NO_PROXY", "127.0.0.1,")];
    let (is_reached, printed) = status(json!({}), &variables, false).await;
    assert!(is_reached, "{printed}");
}

#[tokio::test]
async fn a_socks5h_proxy_resolves_the_servers_name() {
    let (server, proxy) = (format!("http://{HOST}"), "socks5h://PROXY");
    for (cluster, variables) in [
        (json!({ "server": server, "proxy-url": proxy }), &[][..]),
        (json!({ "server": server }), &[("HTTP_PROXY", proxy)]),
    ] {
        let (is_reached, printed) = status(cluster, variables, false).await;
        assert!(is_reached, "{printed}");
    }
}

#[tokio::test]
async fn a_socks5_login_is_named_as_swimlets_limit() {
    let cluster = json!({ "proxy-url": "socks5://sam:plain@PROXY" });
    let (_, printed) = status(cluster, &[], true).await;
    assert!(printed.contains("swimlet cannot send one"), "{printed}");
    assert!(printed.contains("kubectl proxy") && !printed.contains("plain"));
}

#[tokio::test]
async fn a_server_without_a_scheme_is_named() {
    let (_, printed) = status(json!({ "server": "127.0.0.1:6443" }), &[], false).await;
    let expected = "has no scheme; write https://127.0.0.1:6443";
    assert!(printed.contains(expected), "{printed}");
}
