//! Checks that a drill can work, and chooses its nodes. It changes nothing.

use anyhow::{Context, Result, bail, ensure};
use axum::http::Uri;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::api::{Api, ListParams};
use swimlet_kube_io::{AGENT_SELECTOR, Access};

use super::Options;
use crate::cluster::Cluster;
use crate::impact::Expectation;
use crate::objects::Node;

const CLIENTS_MAX: usize = 5;
/// The agents among which the clients' nodes are chosen. Pod names are random, so this is a sample.
const CANDIDATES: u32 = 100;

pub(super) struct Plan {
    /// The agent on each of the drill's nodes, starting with the node that will fail.
    pub(super) agents: Vec<PodSpec>,
    pub(super) is_control_plane: bool,
    pub(super) expected: Expectation,
}

impl Plan {
    pub(super) async fn make(cluster: &Cluster, options: &Options) -> Result<Self> {
        let name = options.node.as_str();
        let namespace = &cluster.namespace;
        let missing = cluster
            .missing_permissions(required_access(namespace))
            .await
            .join(", ");
        ensure!(
            missing.is_empty(),
            "the drill needs permission to {missing}"
        );

        let mut nodes = Vec::<Node>::new();
        let listed =
            crate::pagination::for_each(cluster, "/api/v1/nodes", None, |node| nodes.push(node));
        listed.await.context("cannot list the Nodes")?;
        let find = |name: &str| nodes.iter().find(|node| node.metadata.name == name);
        let Some(node) = find(name) else {
            bail!("there is no Node {name:?}; list them with `kubectl get nodes`");
        };
        ensure!(
            node.is_ready(),
            "{name} is not Ready; a drill starts with a healthy node"
        );
        let expected = Expectation::gather(cluster, &options.impact).await?;
        if let Some(why) = expected.control_plane_loss() {
            bail!("without {name}, {why}; choose another node");
        }
        let server: Uri = cluster.server.parse()?;
        ensure!(
            !node.has_address(server.host().unwrap_or_default().trim_matches(['[', ']'])),
            "your kubeconfig's server {server} is on {name} itself; point it at a load balancer or \
             another control-plane node"
        );

        let Some(target) = running_agents(cluster, "=", name).await?.next() else {
            bail!(
                "no agent of namespace {namespace} runs on {name}; see `swimlet doctor -n {namespace}`"
            );
        };
        let others = running_agents(cluster, "!=", name).await?.filter(|agent| {
            let node = agent.node_name.as_deref().and_then(find);
            node.is_some_and(|node| node.is_ready() && !node.spec.unschedulable)
        });
        let agents = Vec::from_iter([target].into_iter().chain(others.take(CLIENTS_MAX)));
        ensure!(
            agents.len() > 1,
            "a client needs another Ready, uncordoned node with an agent"
        );
        Ok(Self {
            agents,
            is_control_plane: swimlet_policy::is_control_plane(&node.metadata.labels),
            expected,
        })
    }
}

async fn running_agents(
    cluster: &Cluster,
    operator: &str,
    node: &str,
) -> Result<impl Iterator<Item = PodSpec>> {
    let pods = Api::<Pod>::namespaced(cluster.client.clone(), &cluster.namespace);
    let fields = format!("status.phase=Running,spec.nodeName{operator}{node}");
    let selected = ListParams::default().labels(AGENT_SELECTOR).fields(&fields);
    let agents = cluster.call(pods.list(&selected.limit(CANDIDATES))).await;
    let agents = agents.context("cannot list the agents")?;
    Ok(agents.into_iter().filter_map(|pod| pod.spec))
}

fn required_access(namespace: &str) -> Vec<Access> {
    let rules = [
        ("get list", "", "nodes", "", None),
        ("create get list delete", "", "pods", "", Some(namespace)),
        ("get", "", "pods", "log", Some(namespace)),
        ("create delete", "", "services", "", Some(namespace)),
        (
            "list",
            "discovery.k8s.io",
            "endpointslices",
            "",
            Some(namespace),
        ),
    ];
    let mut needed = Vec::new();
    for (verbs, group, resource, subresource, namespace) in rules {
        needed.extend(verbs.split(' ').map(|verb| Access {
            verb,
            group,
            resource,
            subresource,
            namespace: namespace.map(str::to_owned),
            name: None,
        }));
    }
    needed
}
