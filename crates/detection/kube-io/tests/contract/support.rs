//! Setup and helpers for the cases that run swimlet's client.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kube::Client;
use kube::api::{Api, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};
use swimlet_fake_api::{
    Answer, Hold, HollowKubelet, HollowPod, KubeletSpec, Matcher, RequestRecord, Verb,
};
use swimlet_judge::{Decision, Input, NodeSeen, PodOrder, PodReport, WriteOutcome};
use swimlet_kube_io::{Clients, Deadlines, KubeClientConfig, Mode, Timing};

use super::server::Server;
use swimlet_fixtures::kube_client::{PATIENCE, RELAXED, Running, config, decision, until};

/// A Node "a" whose kubelet has died, and a leader that has seen the Node.
pub(crate) struct Setup {
    pub(crate) server: Server,
    pub(crate) client: Client,
    pub(crate) kube: Running,
    pub(crate) seen: NodeSeen,
}

impl Setup {
    pub(crate) async fn of(server: Server, mode: Mode, pods: &[&str]) -> Self {
        Self::with_deadlines(server, mode, pods, RELAXED).await
    }

    pub(crate) async fn with_deadlines(
        server: Server,
        mode: Mode,
        pods: &[&str],
        deadlines: Deadlines,
    ) -> Self {
        dead_node(&server, "a", pods).await;
        let mut kube = start_with(&server, config("agg-0", mode), deadlines);
        let seen = kube.node("a").await;
        kube.leads().await;
        Self {
            client: server.client().unwrap(),
            server,
            kube,
            seen,
        }
    }

    /// Gives the order for the pods of "a", and waits until a pass has carried it out.
    pub(crate) async fn carry_out(&self, order: PodOrder) {
        let done = &self.kube.handle.stats().pods.done;
        let before = value(done);
        self.kube.order("a", order);
        until("a pass is done", async || value(done) > before).await;
    }

    /// Returns the pod controller's next report to the judge.
    pub(crate) async fn report(&mut self) -> PodReport {
        let pick = |input| match input {
            Input::Pods { report, .. } => Some(report),
            _ => None,
        };
        self.kube.next("a report on pods", pick).await
    }

    /// Returns the status of a pod's Ready condition.
    pub(crate) async fn ready(&self, pod: &str) -> String {
        ready_status(&self.client, "Pod", pod).await
    }

    pub(crate) async fn until_ready_is(&self, pod: &str, status: &str) {
        let is_there = async || self.ready(pod).await == status;
        until(&format!("{pod} has Ready={status}"), is_there).await;
    }

    /// Sets one of a pod's conditions, as its kubelet would.
    pub(crate) async fn set_condition(&self, pod: &str, kind: &str, status: &str) {
        let patch = json!({"status": {"conditions": [{"type": kind, "status": status}]}});
        let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
        let pods = objects(&self.client, "Pod", "pods", true);
        pods.patch_status(pod, &params, &patch).await.unwrap();
    }

    /// Returns the status codes of swimlet's patches of pods.
    pub(crate) fn pod_patches(&self) -> Vec<u16> {
        let patches = our_requests(&self.server, "pods", "status", Verb::Patch);
        patches.iter().map(|request| request.code).collect()
    }

    /// Waits for an Event with this reason on the object of this name.
    pub(crate) async fn event(&self, name: &str, reason: &str) -> Value {
        let mut found = None;
        until(&format!("{name} has the Event {reason}"), async || {
            let mut events = events(&self.client).await.into_iter();
            found =
                events.find(|it| it["involvedObject"]["name"] == name && it["reason"] == reason);
            found.is_some()
        })
        .await;
        found.unwrap()
    }
}

/// The prefix of swimlet's user agent, which separates its requests from the kubelets' and the
/// tests'.
pub(crate) const USER_AGENT: &str = "swimlet/";

pub(crate) fn start(server: &Server, mode: Mode) -> Running {
    Running::start(server.config(), config("agg-0", mode))
}

pub(crate) fn start_with(
    server: &Server,
    config: KubeClientConfig,
    deadlines: Deadlines,
) -> Running {
    let clients = Clients::from_config(server.config()).unwrap();
    Running::with_deadlines(clients, config, deadlines)
}

/// Enforce mode, with a leadership that a test can wait out and that survives a busy machine.
pub(crate) fn short_lease() -> KubeClientConfig {
    let mut config = config("agg-0", Mode::Enforce);
    config.election.timing = Timing {
        lease: Duration::from_secs(10),
        renew_deadline: Duration::from_secs(8),
        retry: Duration::from_millis(300),
        // Too short to count as a hung request, which would also end the watches.
        call: Duration::from_secs(2),
    };
    config
}

/// Waits until a request has reached `hold`, and returns the request.
pub(crate) async fn reached(hold: &mut Hold) -> RequestRecord {
    let request = tokio::time::timeout(PATIENCE, hold.reached()).await;
    request.ok().flatten().expect("no request reached the hold")
}

/// Submits a decision, waits until the writer sends `request`, and returns the hold that blocks it.
pub(crate) async fn decide_and_hold(
    server: &Server,
    kube: &mut Running,
    seen: &NodeSeen,
    request: Matcher,
) -> Hold {
    let mut hold = server.hold(request);
    kube.decide(decision(seen));
    tokio::select! {
        biased;
        _ = reached(&mut hold) => {}
        outcome = kube.outcome() => panic!("the attempt ended before the request: {outcome:?}"),
    }
    hold
}

/// Gives a patch `answer`, or none. Asserts that the writer reads the Node once before the patch and
/// once after it, and reports a failure.
pub(crate) async fn assert_read_back(
    server: &Server,
    kube: &mut Running,
    seen: &NodeSeen,
    answer: Option<Answer>,
) {
    let reads = || our_requests(server, "nodes", "", Verb::Get).len();
    let earlier = reads();
    let patch = decide_and_hold(server, kube, seen, status_patch()).await;
    assert_eq!(reads() - earlier, 1, "reads before the patch");
    if let Some(answer) = answer {
        patch.answer(answer);
    }
    assert_eq!(kube.outcome().await, WriteOutcome::Failed);
    assert_eq!(reads() - earlier, 2, "reads before and after the patch");
}

/// Starts a fake kubelet with these pods. It does not listen on its port.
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

pub(crate) fn our_requests(
    server: &Server,
    resource: &str,
    subresource: &str,
    verb: Verb,
) -> Vec<RequestRecord> {
    let matcher = Matcher::any()
        .verb(verb)
        .resource(resource)
        .user_agent(USER_AGENT);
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
        .user_agent(USER_AGENT)
}

pub(crate) async fn events(client: &Client) -> Vec<Value> {
    let events = objects(client, "Event", "events", true);
    let list = events.list(&ListParams::default()).await.unwrap();
    list.items
        .into_iter()
        .map(|event| serde_json::to_value(event).unwrap())
        .collect()
}

/// Registers a Node and its pods, and then kills its kubelet.
pub(crate) async fn dead_node(server: &Server, name: &str, pods: &[&str]) {
    let kubelet = kubelet(server, name, pods).await;
    kubelet.kill().await.unwrap();
}

pub(crate) async fn set_unknown(client: &Client, node: &str, reason: &str) {
    set_ready(client, node, "Unknown", reason, "2030-01-01T00:00:00Z").await;
}

/// Matches swimlet's requests with this verb and resource.
pub(crate) fn request_to(verb: Verb, resource: &str) -> Matcher {
    Matcher::any()
        .verb(verb)
        .resource(resource)
        .user_agent(USER_AGENT)
}

/// Matches the lists of a failed node's pods. Regime detection lists pods too, but in one namespace.
pub(crate) fn node_pod_list() -> Matcher {
    request_to(Verb::List, "pods").all_namespaces()
}

pub(crate) async fn ready_status(client: &Client, kind: &str, name: &str) -> String {
    let object = read(client, kind, name).await;
    let ready = swimlet_fixtures::kube_client::condition(&object, "Ready");
    ready["status"].as_str().unwrap().to_owned()
}

/// Merges these annotations into a Node's.
pub(crate) async fn annotate(client: &Client, node: &str, annotations: Value) {
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
    let nodes = objects(client, "Node", "nodes", false);
    let params = PatchParams::default();
    nodes.patch(node, &params, &patch).await.unwrap();
}

pub(crate) fn value(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

/// Lets a pod without a workload and a Service be marked before its Node.
pub(crate) async fn leaves_early(client: &Client, pod: &str) {
    let patch = json!({"metadata": {"annotations": {"swimlet.dev/wait-for-node": "false"}}});
    let (pods, params) = (objects(client, "Pod", "pods", true), PatchParams::default());
    pods.patch(pod, &params, &Patch::Merge(patch))
        .await
        .unwrap();
}

/// A decision to mark only the node's replicas.
pub(crate) fn first_step(seen: &NodeSeen) -> Decision {
    Decision {
        node_mark_in: Some(Duration::from_secs(37)),
        ..decision(seen)
    }
}
