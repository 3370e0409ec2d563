//! Tests of the kubectl plugin on a real cluster.

use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use http::Uri;
use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleBinding};
use kube::ResourceExt;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use swimlet_e2e::{NAMESPACE, SOON, World, kubectl_folder};
use swimlet_protocol::Role;
use swimlet_rig::{User, eventually, http_get, json_of};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::Instant;

/// A node fails. kubectl finds the plugin on the PATH. Through the API server's pod proxy, the plugin shows the leader
/// and why the node was marked, and serves the status page. This works for the admin and for users with the shipped
/// Role. Other users get an error that names the missing permission.
pub(crate) async fn explains_a_mark(world: World) -> World {
    let programs = kubectl_folder(&world);
    let admin = world.control_plane.kubeconfig(&User::Admin).await.unwrap();
    let leader = world.leader().await;
    let page = expect_success(&run(&programs, &admin, &["status"]).await);
    let leader = world.pod(Role::Aggregator, &leader).await.unwrap();
    let leads = format!("(pod {})", leader.name_any());
    assert!(page.contains("enforce") && page.contains(&leads), "{page}");

    let node = world.victim(0);
    let name = node.name().to_owned();
    let killed = Instant::now();
    world.crash_until_marked(&node).await;
    wait_mark_in_history(&programs, &admin, &name, killed).await;
    let page = expect_success(&run(&programs, &admin, &["explain", &name, "--verbose"]).await);
    for part in [
        "set by swimlet:",
        "NodeUnreachableFromPeers",
        "Unreachable",
        "NoPacket",
        "Earlier decisions",
        "[written]",
    ] {
        assert!(page.contains(part), "{part:?} is missing in:\n{page}");
    }

    let anna = User::service_account("default", "anna");
    let anna = world.control_plane.kubeconfig(&anna).await.unwrap();
    let output = run(&programs, &anna, &["status"]).await;
    let page = on_one_line(&output);
    assert_eq!(output.status.code(), Some(1), "{page}");
    for permission in [
        "get leases.coordination.k8s.io \"swimlet-aggregator\" in namespace swimlet-system",
        "list pods in namespace swimlet-system",
        "get pods/proxy in namespace swimlet-system",
        "create serviceaccounts/token \"swimlet-viewer\" in namespace swimlet-system",
    ] {
        assert!(
            page.contains(permission),
            "{permission:?} is missing in:\n{page}"
        );
    }
    bind_cli_roles(&world).await;
    // The API server's authorizer learns of new bindings through a watch.
    let allowed = eventually(SOON, "the bindings to apply", async || {
        let output = run(&programs, &anna, &["explain", &name]).await;
        let page = on_one_line(&output);
        anyhow::ensure!(
            output.status.success() && !page.contains("not allowed to"),
            "{page}"
        );
        Ok(Some(page))
    });
    let page = allowed.await.unwrap();
    assert!(page.contains("Unreachable"), "{page}");

    assert_status_page_shows(&programs, &anna, &name).await;
    let output = run(&programs, &anna, &["doctor", "-o", "json"]).await;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    for check in report["checks"].as_array().unwrap() {
        assert_ne!(check["health"], "broken", "{report:#}");
        assert_ne!(check["health"], "unknown", "{report:#}");
    }

    world.power_on_and_rejoin(&node).await;
    world
}

/// Waits until `explain` lists a mark after `since`. The leader learns the outcome of its patch
/// after other clients see the Node.
async fn wait_mark_in_history(programs: &Path, kubeconfig: &Path, node: &str, since: Instant) {
    let written = eventually(SOON, "the write in the history", async || {
        let output = run(programs, kubeconfig, &["explain", node, "-o", "json"]).await;
        let explanation: Value = serde_json::from_slice(&output.stdout)?;
        let is_new = |past: &Value| {
            let ago = past["ago_ms"].as_u64().map(Duration::from_millis);
            past["outcome"] == "written" && ago.is_some_and(|ago| ago <= since.elapsed())
        };
        let mut past = explanation["past"].as_array().into_iter().flatten();
        anyhow::ensure!(past.any(is_new), "{explanation:#}");
        Ok(Some(()))
    });
    written.await.unwrap();
}

/// The status page gets its data through the API server's proxy, including long polls.
async fn assert_status_page_shows(programs: &Path, kubeconfig: &Path, dead: &str) {
    let flags = ["dashboard", "--no-open", "-o", "json"];
    let mut dashboard = command(programs, kubeconfig, &flags)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut line = String::new();
    let mut announcement = BufReader::new(dashboard.stdout.take().unwrap());
    announcement.read_line(&mut line).await.unwrap();
    let announcement: Value = serde_json::from_str(&line).unwrap();
    let url: Uri = announcement["url"].as_str().unwrap().parse().unwrap();
    let address = url.authority().unwrap().as_str().parse().unwrap();
    let read = async |path: &str| {
        let page = http_get(address, &format!("{}{path}", url.path())).await?;
        let status = page.lines().next().unwrap_or_default();
        anyhow::ensure!(status.contains(" 200 "), "{page}");
        json_of(&page)
    };
    let live = eventually(SOON, "the page's live data", async || {
        read("live").await.map(Some)
    });
    let live = live.await.unwrap();
    assert_eq!(live["head"]["leads"], true, "{live:#}");
    let episodes = live["episodes"].as_array().unwrap();
    let names_the_node =
        |episode: &Value| episode["names"].as_array().unwrap().contains(&json!(dead));
    assert!(episodes.iter().any(names_the_node), "{live:#}");
    // Polls for changes since this revision until there is one.
    let revision = live["revision"].as_str().unwrap();
    let changes = read(&format!("live?after={revision}")).await.unwrap();
    assert_eq!(changes["whole"], false, "{changes:#}");
    let node = read(&format!("nodes/{dead}")).await.unwrap();
    assert!(node.to_string().contains("Unreachable"), "{node:#}");
}

/// Gives the shipped Roles to the account `anna`, as docs/operate says.
async fn bind_cli_roles(world: &World) {
    let binding = |kind: &str| {
        json!({
            "metadata": { "name": "swimlet-cli-anna" },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": "swimlet-cli" },
            "subjects": [{ "kind": "ServiceAccount", "name": "anna", "namespace": "default" }],
        })
    };
    Api::<RoleBinding>::namespaced(world.client.clone(), NAMESPACE)
        .create(
            &PostParams::default(),
            &serde_json::from_value(binding("Role")).unwrap(),
        )
        .await
        .unwrap();
    let bindings: Api<ClusterRoleBinding> = Api::all(world.client.clone());
    let binding = serde_json::from_value(binding("ClusterRole")).unwrap();
    bindings
        .create(&PostParams::default(), &binding)
        .await
        .unwrap();
}

pub(crate) async fn run(programs: &Path, kubeconfig: &Path, args: &[&str]) -> Output {
    command(programs, kubeconfig, args).output().await.unwrap()
}

/// What `kubectl swimlet` prints for the admin, on one line, whatever its exit status.
pub(crate) async fn admin_output(world: &World, args: &[&str]) -> String {
    let admin = world.control_plane.kubeconfig(&User::Admin).await.unwrap();
    on_one_line(&run(&kubectl_folder(world), &admin, args).await)
}

/// Runs the plugin as an admin. Returns whether it succeeded, and its output.
pub(crate) async fn run_as_admin(world: &World, arguments: &[&str]) -> (bool, String) {
    let output = world.plugin(arguments).await.output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), text)
}

/// `kubectl swimlet` with these arguments.
fn command(programs: &Path, kubeconfig: &Path, args: &[&str]) -> Command {
    let mut kubectl = Command::new(programs.join("kubectl"));
    kubectl
        .env_clear()
        .env("PATH", programs)
        .env("KUBECONFIG", kubeconfig)
        .arg("swimlet")
        .args(args)
        .stdin(Stdio::null());
    kubectl
}

fn expect_success(output: &Output) -> String {
    let page = on_one_line(output);
    assert!(output.status.success(), "{page}");
    page
}

/// What was printed, without its line breaks.
pub(crate) fn on_one_line(output: &Output) -> String {
    let text = [&output.stdout[..], &output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
