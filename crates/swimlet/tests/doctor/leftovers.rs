//! What a drain and an uninstall leave behind, and the commands that remove it.

use std::os::unix::fs::symlink;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Node};
use kube::api::{Patch, PatchParams};
use swimlet_fixtures::control_plane::{base, control_plane_with};
use swimlet_rig::{Component, ControlPlane, Options, helm_binary, output_of, repository};
use tokio::task::JoinSet;

use super::*;

const GUIDE: &str = include_str!("../../../../docs/operate/upgrade.md");

/// Runs commands as an admin would, beside a clone and a kustomization. Returns what they print.
pub(super) async fn shell(cluster: &ControlPlane, script: &str) -> String {
    let folder = cluster.folder().join("admin");
    if !folder.exists() {
        std::fs::create_dir_all(&folder).unwrap();
        let kubectl = Component::Kubectl.command().unwrap();
        symlink(kubectl.get_program(), folder.join("kubectl")).unwrap();
        symlink(
            env!("CARGO_BIN_EXE_swimlet"),
            folder.join("kubectl-swimlet"),
        )
        .unwrap();
        symlink(repository().join("daemonset"), folder.join("daemonset")).unwrap();
        symlink(helm_binary().unwrap(), folder.join("helm")).unwrap();
        symlink(base(), folder.join("my-cluster")).unwrap();
    }
    let mut shell = Command::new("/usr/bin/timeout");
    shell.args(["180", "/bin/sh", "-ec", script]).env_clear();
    shell.env(
        "KUBECONFIG",
        cluster.kubeconfig(&User::Admin).await.unwrap(),
    );
    shell.env("HOME", &folder);
    output_of(shell.env("PATH", &folder).current_dir(&folder)).unwrap()
}

async fn remove_a_stale_drain(cluster: &ControlPlane, admin: &Path) {
    let nodes = Api::<Node>::all(cluster.client(&User::Admin).await.unwrap());
    let conditions = ["Drained", "Ready"].map(|kind| json!({"type": kind, "status": "True"}));
    let node = json!({"metadata": {"name": "a"}, "status": {"conditions": conditions}});
    let node = serde_json::from_value(node).unwrap();
    nodes.create(&PostParams::default(), &node).await.unwrap();
    let found = wait_findings(admin, &[("drain conditions", "fine", "cordon: a")]).await;
    let found: Value = serde_json::from_str(&found).unwrap();
    let mut checks = found["checks"].as_array().unwrap().iter();
    let check = checks.find(|check| check["name"] == "drain conditions");
    shell(cluster, check.unwrap()["next"].as_str().unwrap()).await;
    let left = nodes.get("a").await.unwrap().status.unwrap().conditions;
    assert_eq!(json!(left), json!(conditions[1..]));
}

async fn renew(leases: &Api<Lease>, name: &str, second: u32) {
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}, "spec": {
        "leaseDurationSeconds": 40,
        "renewTime": format!("2026-01-01T00:{:02}:{:02}.000000Z", second / 60, second % 60),
    }});
    let (params, lease) = (PatchParams::apply("kubelet"), Patch::Apply(lease));
    leases.patch(name, &params, &lease).await.unwrap();
}

/// A slow Lease may still have its old duration, and may be renewed while the check runs.
#[tokio::test(flavor = "multi_thread")]
async fn the_guides_first_step_lists_the_nodes_with_slow_leases() {
    let cluster = &control_plane().await;
    let client = cluster.client(&User::Admin).await.unwrap();
    let leases = Api::<Lease>::namespaced(client, "kube-node-lease");
    for name in ["default", "off", "slow"] {
        renew(&leases, name, 0).await;
    }
    let mut kubelets = JoinSet::new();
    kubelets.spawn(async move {
        for second in 1..3_600 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            renew(&leases, "default", second).await;
            if second % 50 == 6 {
                renew(&leases, "slow", second).await;
            }
        }
    });
    let (check, _) = GUIDE[GUIDE.find("leases() {").unwrap()..]
        .split_once("```")
        .unwrap();
    let output = shell(cluster, &format!("PATH=$PATH:/usr/bin:/bin\n{check}")).await;
    let names = output.lines().filter_map(|line| line.split(' ').next());
    assert_eq!(Vec::from_iter(names), ["off", "slow"], "{output}");
}

/// No kubelet runs, so the agent's pod stays Terminating, as on a node that is down.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_leftovers_and_the_guide_uninstalls_while_a_node_is_down() {
    let mut options = Options::machine();
    options.controllers = vec!["namespace-controller".to_owned()];
    let cluster = &control_plane_with(options).await;
    let admin = cluster.kubeconfig(&User::Admin).await.unwrap();
    remove_a_stale_drain(cluster, &admin).await;

    let client = cluster.client(&User::Admin).await.unwrap();
    let pods = Api::namespaced(client.clone(), NAMESPACE);
    make_running(&pods, agent_pod("agent", "a")).await;
    let steps = &GUIDE[GUIDE.find("kubectl delete -k my-cluster").unwrap()..];
    let (steps, _) = steps.split_once("```").unwrap();
    let (first, others) = steps.split_once('\n').unwrap();
    shell(cluster, first).await;
    let found = wait_findings(&admin, &[("aggregators", "broken", "is being deleted")]).await;
    assert!(!found.contains("kubectl apply"), "{found}");
    let output = shell(cluster, others).await;
    assert!(output.contains(r#""agent" force deleted"#), "{output}");
    let namespaces = Api::<Namespace>::all(client);
    assert_eq!(namespaces.get_opt(NAMESPACE).await.unwrap(), None);
}
