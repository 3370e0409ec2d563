//! `doctor` and `status` with common problems: an early `doctor`, a firewall, a webhook on Nodes and a careless sync.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use swimlet_e2e::{MarkCounter, NAMESPACE, Release, SOON, Setup, World};
use swimlet_rig::{User, eventually};
use tokio::process::Command;

const ADMIN_PORT: u16 = 10_273;
const WEBHOOK_PORT: u16 = 8_443;

/// Installs swimlet on a managed cluster, and runs `doctor` while a policy keeps the aggregators from
/// creating their CA. The API server then holds connections from their startup.
pub(crate) async fn cluster(mut setup: Setup) -> World {
    // Kubernetes must not mark a node while swimlet cannot.
    setup.options.node_monitor_grace_period = Duration::from_mins(10);
    let world = World::without_swimlet(setup).await;
    let account = User::service_account(NAMESPACE, "swimlet-aggregator").username();
    let policy = json!({
        "matchConstraints": {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"],
            "operations": ["*"], "resources": ["secrets"]}]},
        "validations": [{"expression": format!("request.userInfo.username != '{account}'")}],
    });
    world.deny("no-ca", policy).await;
    let early_doctor = async {
        let found = wait_doctor_check(&world, "aggregators", "the aggregator is starting").await;
        eprintln!("{found:#}");
        world
            .kubectl("delete validatingadmissionpolicybinding no-ca")
            .await;
    };
    tokio::join!(world.install_with(Vec::new()), early_doctor);
    world
}

pub(crate) async fn firewall(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let page = wait_output(&world, &User::Admin, "status --verbose", "State Working").await;
    assert!(!page.contains("port-forward"), "{page}");

    for binding in [
        "clusterrolebinding anna --clusterrole=swimlet-cli",
        "rolebinding anna --role=swimlet-cli --namespace=swimlet-system",
    ] {
        let command = format!("create {binding} --serviceaccount=default:anna");
        world.kubectl(&command).await;
    }
    for node in world.aggregator_nodes() {
        node.block_remote_tcp(ADMIN_PORT).unwrap();
    }
    let page = wait_output(
        &world,
        &User::Admin,
        "status --verbose",
        "(leader), through a port-forward",
    )
    .await;
    assert!(page.contains("State Working: 0 of 5 nodes down"), "{page}");
    let found = wait_doctor_check(&world, "aggregators", "through a port-forward").await;
    assert_eq!(found["health"], "fine");

    let anna = User::service_account("default", "anna");
    let page = wait_output(&world, &anna, "status", "may not use a port-forward").await;
    assert!(
        page.contains("State Unknown") && page.contains("allow TCP 10273"),
        "{page}"
    );
    assert!(!page.contains("left to Kubernetes"), "{page}");
    for node in world.aggregator_nodes() {
        node.clear_firewall().unwrap();
    }
    marks.assert_at_most(&world, &[]);
    world
}

/// The webhook denies nothing, but swimlet's policy takes its change for swimlet's.
pub(crate) async fn mutating_webhook(world: World) -> World {
    let host = world.control_plane.host();
    let (address, port) = (host.address().to_string(), WEBHOOK_PORT.to_string());
    let key = rcgen::generate_simple_self_signed([address.clone()]).unwrap();
    let pem = host.folder().join("webhook.pem");
    std::fs::write(&pem, key.cert.pem() + &key.signing_key.serialize_pem()).unwrap();
    let mut python = std::process::Command::new("/usr/bin/python3");
    let script = include_str!("diagnostics/overcommit.py");
    python.args(["-c", script, &address, &port]).arg(pem);
    let _backend = host.spawn("overcommit", &python).unwrap();
    let mut configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": "overcommit"},
        "webhooks": [{
            "name": "nodes.swimlet.test", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": format!("https://{address}:{port}/"),
                "caBundle": ByteString(key.cert.pem().into_bytes())},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"],
                "resources": ["nodes/status"]}],
        }],
    });
    world.apply(&configuration).await.unwrap();
    let warning = wait_doctor_check(&world, "node webhooks", "overcommit/nodes.swimlet.test").await;

    let node = world.victim(0);
    world.cut_power(&node);
    let denial = "swimlet may not change the metadata of a Node";
    let page = wait_output(&world, &User::Admin, "status", denial).await;
    assert!(page.contains("State Degraded"), "{page}");
    let explain = format!("explain {}", node.name());
    eprintln!(
        "{}",
        wait_output(&world, &User::Admin, &explain, denial).await
    );
    let failure = wait_doctor_check(&world, "writes", denial).await;
    assert_eq!(failure["health"], "broken");
    assert_eq!(failure["next"], warning["next"]);

    let advice = warning["next"].as_str().unwrap();
    let condition: Value = serde_saphyr::from_str(&advice[advice.find('{').unwrap()..]).unwrap();
    configuration["webhooks"][0]["matchConditions"] = json!([condition]);
    world.apply(&configuration).await.unwrap();
    world.wait_marked(node.name()).await;
    wait_output(&world, &User::Admin, "status", "Working: 1 of 5 nodes down").await;
    let page = wait_output(&world, &User::Admin, "doctor", "ok writes").await;
    assert!(!page.contains("node webhooks"), "{page}");
    world
        .kubectl("delete mutatingwebhookconfiguration overcommit")
        .await;
    world.power_on_and_rejoin(&node).await;
    world
}

pub(crate) async fn missing_binding_and_accounts(world: World) -> World {
    let marks = MarkCounter::start(&world);
    world
        .kubectl("delete clusterrolebinding swimlet-aggregator")
        .await;
    let found =
        wait_doctor_check(&world, "bindings", "ClusterRoleBinding swimlet-aggregator").await;
    assert!(found["next"].to_string().contains("helm upgrade"));
    world.helm_upgrade(&[]).await;
    wait_output(&world, &User::Admin, "status", "State Working").await;

    let both = "swimlet-agent swimlet-aggregator";
    world
        .kubectl(&format!("-n {NAMESPACE} delete serviceaccounts {both}"))
        .await;
    world.helm_upgrade(&[]).await;
    let replaced = "younger than their pods: swimlet-agent, swimlet-aggregator";
    wait_output(&world, &User::Admin, "doctor", "FAILED service accounts").await;
    let found = wait_doctor_check(&world, "service accounts", replaced).await;
    // The tests' helpers expect the aggregators on the first three nodes.
    for node in world.nodes.iter().skip(world.aggregator_nodes().len()) {
        world.kubectl(&format!("cordon {}", node.name())).await;
    }
    let (fix, _) = found["next"].as_str().unwrap().split_once('#').unwrap();
    world.kubectl(fix["kubectl".len()..].trim()).await;
    eventually(5 * SOON, "the finding to clear", async || {
        let page = plugin_output(&world, &User::Admin, "doctor").await?;
        ensure!(
            page.contains("is being renewed") && !page.contains("service accounts"),
            page
        );
        Ok(Some(()))
    })
    .await
    .unwrap();
    marks.assert_at_most(&world, &[]);
    world
}

/// Returns what the plugin prints, without its line breaks.
async fn plugin_output(world: &World, user: &User, line: &str) -> Result<String> {
    let mut command = Command::new(&Release::current().program);
    command.env_clear().args(line.split(' '));
    command.env("KUBECONFIG", world.control_plane.kubeconfig(user).await?);
    let printed = String::from_utf8(command.output().await?.stdout)?;
    Ok(Vec::from_iter(printed.split_whitespace()).join(" "))
}

/// Waits until the plugin prints `phrase`, and returns its output.
async fn wait_output(world: &World, user: &User, line: &str, phrase: &str) -> String {
    let page = eventually(2 * SOON, phrase, async || {
        let page = plugin_output(world, user, line).await?;
        ensure!(page.contains(phrase), page);
        Ok(Some(page))
    });
    page.await.unwrap()
}

/// Waits until `doctor` has a check of that name with `phrase` in its reason, and returns it.
async fn wait_doctor_check(world: &World, name: &str, phrase: &str) -> Value {
    let check = eventually(2 * SOON, phrase, async || {
        let output = plugin_output(world, &User::Admin, "doctor -o json").await?;
        let found: Value = serde_json::from_str(&output)?;
        let mut checks = found["checks"].as_array().unwrap().iter();
        let check = checks
            .find(|check| check["name"] == name && check["reason"].to_string().contains(phrase));
        Ok(Some(check.with_context(|| format!("{found:#}"))?.clone()))
    });
    check.await.unwrap()
}
