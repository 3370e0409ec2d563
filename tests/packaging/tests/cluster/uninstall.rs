//! The warning at an uninstall.

use std::process::Command;
use std::time::Duration;

use swimlet_packaging::{helm, repository};
use swimlet_rig::{Component, ControlPlane, Options, User, eventually};

use super::{path, run_helm};

const WARNING: &str = "restore node Leases that are slow or off";

/// Runs Helm or kubectl, which must succeed, and returns whether it printed the warning.
async fn warns(cluster: &ControlPlane, mut command: Command, line: &str) -> bool {
    let kubeconfig = cluster.kubeconfig(&User::Admin).await.unwrap();
    command.args(line.split(' ')).current_dir(repository());
    command.env("KUBECONFIG", kubeconfig);
    let output = command.env("HOME", cluster.folder()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}: {printed}");
    printed.contains(WARNING)
}

/// The API server loads a changed policy within a second or so.
async fn wait_for_policy(cluster: &ControlPlane) {
    let line = "-n swimlet-system delete configmap swimlet-ca --dry-run=server";
    let is_loaded = async || {
        let kubectl = Component::Kubectl.command().unwrap();
        Ok(warns(cluster, kubectl, line).await.then_some(()))
    };
    let loaded = eventually(Duration::from_secs(60), "the policy", is_loaded);
    loaded.await.unwrap();
}

/// No node exists, so no pod can help.
#[tokio::test]
async fn an_uninstall_warns_unless_leases_are_default_and_is_never_refused() {
    let cluster = &ControlPlane::start(Options::machine()).await.unwrap();
    let uninstalls = async || {
        wait_for_policy(cluster).await;
        let line = "uninstall swimlet -n swimlet-system";
        assert!(warns(cluster, helm().unwrap(), line).await);
        let kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings,deployments";
        let left = cluster.kubectl(&["get", kinds, "-A", "-o=name"]).await;
        assert_eq!(left, "");
    };
    run_helm(cluster, "install", &["--create-namespace"]).await;
    wait_for_policy(cluster).await;
    let upgrade = "upgrade swimlet daemonset -n swimlet-system --set=mode=enforce";
    assert!(!warns(cluster, helm().unwrap(), upgrade).await);
    uninstalls().await;

    for (leases, is_warned) in [("default", false), ("reduced", true)] {
        run_helm(cluster, "install", &[]).await;
        wait_for_policy(cluster).await;
        cluster
            .kubectl(&format!(
                "-n swimlet-system annotate configmap swimlet-ca swimlet.dev/leases={leases}"
            ))
            .await;
        let line = "uninstall swimlet -n swimlet-system";
        assert_eq!(warns(cluster, helm().unwrap(), line).await, is_warned);
    }

    // Nothing can be created in a terminating namespace, and no controller empties this one.
    run_helm(cluster, "install", &[]).await;
    let delete = ["delete", "namespace", "swimlet-system", "--wait=false"];
    cluster.kubectl(&delete).await;
    uninstalls().await;
}

#[tokio::test]
async fn an_uninstall_with_kustomize_warns_too() {
    let cluster = &ControlPlane::start(Options::machine()).await.unwrap();
    let manifests = repository().join("daemonset");
    let apply = ["apply", "-k", path(&manifests)];
    cluster.kubectl(&apply).await;
    wait_for_policy(cluster).await;
    let kubectl = Component::Kubectl.command().unwrap();
    assert!(warns(cluster, kubectl, "delete -k daemonset --wait=false").await);
}
