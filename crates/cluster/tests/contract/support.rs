//! What the cases with an edge begin with.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kube::Client;
use kube::api::{Api, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};
use swimlet_cluster::Mode;
use swimlet_standin::{
    Answer, Hold, HollowKubelet, HollowPod, KubeletSpec, Matcher, RequestRecord, Verb,
};
use swimlet_verdict::{NodeSeen, WriteOutcome};

use crate::server::Server;
use swimlet_fixtures::edge::{PATIENCE, Running, config, decision};

/// A Node "a" whose kubelet has died, and an edge that has seen it and leads.
pub(crate) struct Scene {
    pub(crate) server: Server,
    pub(crate) client: Client,
    pub(crate) edge: Running,
    pub(crate) seen: NodeSeen,
}

impl Scene {
    pub(crate) async fn of(server: Server, mode: Mode, pods: &[&str]) -> Self {
        dead(&server, "a", pods).await;
        let mut edge = start(&server, mode);
        let seen = edge.node("a").await;
        edge.leads().await;
        Self {
            client: server.client().unwrap(),
            server,
            edge,
            seen,
        }
    }
}

/// Our own requests bear this; the kubelets' and the tests' do not.
pub(crate) const US: &str = "swimlet/";

pub(crate) fn start(server: &Server, mode: Mode) -> Running {
    Running::start(server.config(), config("agg-0", mode))
}

/// Waits until a request has reached `hold`, and returns the request.
pub(crate) async fn reached(hold: &mut Hold) -> RequestRecord {
    let request = tokio::time::timeout(PATIENCE, hold.reached()).await;
    request.ok().flatten().expect("no request reached the hold")
}

/// Submits a decision until the writer sends `request`, and returns the hold that blocks it.
pub(crate) async fn decide_until_held(
    server: &Server,
    edge: &mut Running,
    seen: &NodeSeen,
    request: Matcher,
) -> Hold {
    let mut hold = server.hold(request);
    let mut arrival = Box::pin(reached(&mut hold));
    edge.retry(async |edge| {
        edge.handle.decide(decision(seen)).unwrap();
        tokio::select! {
            _ = &mut arrival => Ok(()),
            outcome = edge.outcome() => Err(outcome),
        }
    })
    .await;
    drop(arrival);
    hold
}

/// Gives a patch `answer`, or none. Asserts that the writer reads the Node once before the patch and
/// once after it, and reports a failure.
pub(crate) async fn assert_read_back(
    server: &Server,
    edge: &mut Running,
    seen: &NodeSeen,
    answer: Option<Answer>,
) {
    let stats = edge.handle.stats().writer.clone();
    let reads = || ours(server, "nodes", "", Verb::Get).len() as u64;
    edge.retry(async |edge| {
        let (earlier, decisions) = (reads(), value(&stats.decisions));
        let patch = decide_until_held(server, edge, seen, status_patch()).await;
        let (before, attempts) = (reads() - earlier, value(&stats.decisions) - decisions);
        assert!(
            (1..=attempts).contains(&before),
            "{before} reads in {attempts} attempts"
        );
        if let Some(answer) = &answer {
            patch.answer(answer.clone());
        }
        assert_eq!(edge.outcome().await, WriteOutcome::Failed);
        let after = reads() - earlier - before;
        // A read that times out is missing from the log.
        if after == 0 {
            return Err(WriteOutcome::Failed);
        }
        assert_eq!(after, 1, "reads after the patch");
        Ok(())
    })
    .await;
}

/// A kubelet with pods, whose port is of no interest here.
pub(crate) async fn kubelet(server: &Server, name: &str, pods: &[&str]) -> HollowKubelet {
    let mut spec = KubeletSpec::new(name);
    spec.serve = false;
    spec.port = 10250;
    spec.zone = Some("z1".to_owned());
    spec.period = Duration::from_millis(200);
    spec.pods = pods
        .iter()
        .map(|pod| HollowPod {
            namespace: "default".to_owned(),
            name: (*pod).to_owned(),
        })
        .collect();
    server.kubelet(spec).await.unwrap()
}

pub(crate) fn objects(
    client: &Client,
    kind: &str,
    plural: &str,
    namespaced: bool,
) -> Api<DynamicObject> {
    let resource =
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("", "v1", kind), plural);
    if namespaced {
        Api::namespaced_with(client.clone(), "default", &resource)
    } else {
        Api::all_with(client.clone(), &resource)
    }
}

pub(crate) async fn read(client: &Client, kind: &str, name: &str) -> Value {
    let (plural, namespaced) = if kind == "Pod" {
        ("pods", true)
    } else {
        ("nodes", false)
    };
    let object = objects(client, kind, plural, namespaced)
        .get(name)
        .await
        .unwrap();
    serde_json::to_value(object).unwrap()
}

pub(crate) async fn set_ready(
    client: &Client,
    node: &str,
    status: &str,
    reason: &str,
    heartbeat: &str,
) {
    let patch = json!({"status": {"conditions": [{
        "type": "Ready",
        "status": status,
        "reason": reason,
        "lastHeartbeatTime": heartbeat,
        "lastTransitionTime": heartbeat,
    }]}});
    let nodes = objects(client, "Node", "nodes", false);
    nodes
        .patch_status(node, &PatchParams::default(), &Patch::Strategic(patch))
        .await
        .unwrap();
}

pub(crate) fn ours(
    server: &Server,
    resource: &str,
    subresource: &str,
    verb: Verb,
) -> Vec<RequestRecord> {
    let matcher = Matcher::any().verb(verb).resource(resource).user_agent(US);
    let matcher = if subresource.is_empty() {
        matcher.no_subresource()
    } else {
        matcher.subresource(subresource)
    };
    server
        .requests()
        .into_iter()
        .filter(|request| matcher.matches(request))
        .collect()
}

pub(crate) fn status_patch() -> Matcher {
    Matcher::any()
        .verb(Verb::Patch)
        .resource("nodes")
        .subresource("status")
        .user_agent(US)
}

pub(crate) async fn events(client: &Client) -> Vec<Value> {
    let events = objects(client, "Event", "events", true);
    let list = events.list(&ListParams::default()).await.unwrap();
    list.items
        .into_iter()
        .map(|event| serde_json::to_value(event).unwrap())
        .collect()
}

/// A kubelet that has died without a word.
pub(crate) async fn dead(server: &Server, name: &str, pods: &[&str]) {
    let kubelet = kubelet(server, name, pods).await;
    kubelet.kill().await.unwrap();
}

/// Puts an Unknown on a Node.
pub(crate) async fn unknown(client: &Client, node: &str, reason: &str) {
    set_ready(client, node, "Unknown", reason, "2030-01-01T00:00:00Z").await;
}

/// Our requests for one kind of thing.
pub(crate) fn to(verb: Verb, resource: &str) -> Matcher {
    Matcher::any().verb(verb).resource(resource).user_agent(US)
}

pub(crate) async fn ready_status(client: &Client, kind: &str, name: &str) -> String {
    let object = read(client, kind, name).await;
    let ready = swimlet_fixtures::edge::condition(&object, "Ready");
    ready["status"].as_str().unwrap().to_owned()
}

/// Changes annotations, as a person does.
pub(crate) async fn annotate(client: &Client, node: &str, annotations: Value) {
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
    let nodes = objects(client, "Node", "nodes", false);
    let params = PatchParams::default();
    nodes.patch(node, &params, &patch).await.unwrap();
}

pub(crate) fn value(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}
