//! Changes by hand to a release of Helm 4, and the guides' commands that avoid them.

use swimlet_rig::{ControlPlane, Options};

use super::leftovers::shell;
use super::*;

const CERTIFICATES: &str = include_str!("../../../../docs/operate/certificates.md");
const UPGRADE: &str = "helm upgrade swimlet daemonset -n swimlet-system --reuse-values";

/// The commands of the check `Helm`.
async fn advice(cluster: &ControlPlane) -> Vec<String> {
    let found = shell(cluster, "kubectl swimlet doctor -o json || true").await;
    let found: Value = serde_json::from_str(&found).unwrap();
    let checks = found["checks"].as_array().unwrap().iter();
    let checks = checks.filter(|check| check["name"] == "Helm");
    Vec::from_iter(checks.map(|check| check["next"].as_str().unwrap().to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_can_upgrade_after_the_advice_of_doctor_and_the_guides() {
    let cluster = &ControlPlane::start(Options::machine()).await.unwrap();
    let install = "helm install swimlet daemonset -n swimlet-system --create-namespace";
    shell(cluster, &format!("{install} --set mode=enforce")).await;
    let kubectl =
        async |line: &str| shell(cluster, &format!("kubectl -n {NAMESPACE} {line}")).await;
    let state = async || {
        let mode = kubectl("get configmap swimlet -o=jsonpath={.data.mode}").await;
        let replicas = "get deployment swimlet-aggregator -o=jsonpath={.spec.replicas}";
        format!("{mode} {}", kubectl(replicas).await)
    };

    kubectl("rollout restart daemonset,deployment").await;
    kubectl(r#"patch secret swimlet-ca -p '{"data":{"ca.key":"a2V5"}}'"#).await;
    let mut blocks = CERTIFICATES.split("```");
    let start_over = blocks
        .find(|block| block.contains("aggregators=0"))
        .unwrap();
    shell(cluster, start_over.strip_prefix("sh").unwrap()).await;
    assert_eq!(
        kubectl("get secret swimlet-ca -o=jsonpath={.data}").await,
        ""
    );
    assert_eq!(state().await, "enforce 3");
    assert_eq!(advice(cluster).await, [""; 0]);

    kubectl("set image daemonset/swimlet-agent swimlet=by-hand").await;
    kubectl("set image deployment/swimlet-aggregator swimlet=by-hand").await;
    kubectl("scale deployment/swimlet-aggregator --replicas=2").await;
    kubectl(r#"patch configmap swimlet -p '{"data":{"profile":"fast"}}'"#).await;
    let upgrade = format!("{UPGRADE} --set image=next --set mode=observe");
    let refusal = shell(cluster, &format!("! {upgrade} 2>&1")).await;
    assert!(refusal.contains("conflict"), "{refusal}");
    let commands = advice(cluster).await;
    assert_eq!(commands.len(), 3, "{commands:?}");
    shell(cluster, &commands.join("\n")).await;
    assert_eq!(advice(cluster).await, [""; 0]);
    shell(cluster, &upgrade).await;
    assert_eq!(state().await, "observe 3");
}
