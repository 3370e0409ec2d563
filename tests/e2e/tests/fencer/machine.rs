//! An emulated machine with its kubelet and one pod, and the script of what happens to it.

use std::collections::VecDeque;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::{Value, json};
use swimlet_e2e::fencing::is_tainted;
use swimlet_fixtures::control_plane::make_pod;
use swimlet_policy::{NodeFence, Phase};

use crate::lab::Lab;

/// A taint of the user's, which must stay.
const OTHER_TAINT: &str = "example.test/other";
/// How long the aggregator has had its verdict: since before the test.
const SILENT_MS: u64 = 3_600_000;

/// How far a fence has got: its phase, and the writes within it. The fencer asks the aggregator
/// before every write, so the test sees each step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Pending,
    Admitted,
    PoweringOff,
    PoweredOff,
    Releasing,
    Tainted,
    PodDeleted,
    Released,
    Returning,
    Completed,
    Aborted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The fencer gets SIGKILL, and another starts.
    Kill,
    /// The node is Ready again, after a boot if it was off.
    Return,
    /// The Node is deleted.
    Delete,
    /// The Node is deleted, and its kubelet registers a new one.
    Register,
    /// The Node is replaced by a copy with the same taints and status, as from a backup.
    Restore,
}

pub(crate) type Script = VecDeque<(Step, Event)>;

pub(crate) struct Machine {
    name: String,
    nodes: Api<Node>,
    pods: Api<Pod>,
    fences: Api<NodeFence>,
    /// What is still to happen. Besides, a machine that the fencer has powered on returns.
    script: Script,
    reachable: bool,
    /// Whether the pod's process runs, whatever the API server says.
    runs_pod: bool,
    boots: u32,
    pub(crate) power_cuts: u32,
    /// How often the fencer has asked the aggregator about it.
    pub(crate) queries: u32,
    /// How long before the silence its agent left gracefully, if it did.
    pub(crate) agent_left_ms: Option<u64>,
    /// Whether the aggregator calls it planned.
    pub(crate) is_planned: bool,
}

impl Machine {
    pub(crate) async fn create(client: &Client, name: &str, script: Script) -> Self {
        let machine = Self {
            name: name.to_owned(),
            nodes: Api::all(client.clone()),
            pods: Api::namespaced(client.clone(), "default"),
            fences: Api::all(client.clone()),
            script,
            reachable: false,
            runs_pod: true,
            boots: 0,
            power_cuts: 0,
            queries: 0,
            agent_left_ms: None,
            is_planned: false,
        };
        machine.create_node(machine.new_node()).await;
        // The pod never becomes Ready, so no admission policy hides a wrong deletion.
        make_pod(client, name, name, Some("False")).await;
        machine
    }

    fn status(&self) -> Value {
        let (status, reason) = if self.reachable {
            ("True", "KubeletReady")
        } else {
            ("Unknown", "NodeUnreachableFromPeers")
        };
        let now = Timestamp::now().to_string();
        let ready =
            json!({"type": "Ready", "status": status, "reason": reason, "lastHeartbeatTime": now});
        json!({"conditions": [ready], "nodeInfo": {"bootID": format!("boot-{}", self.boots)}})
    }

    fn new_node(&self) -> Node {
        let node = json!({
            "metadata": {"name": self.name, "labels": {"kubernetes.io/hostname": self.name}},
            "spec": {"taints": [{"key": OTHER_TAINT, "effect": "NoSchedule"}]},
            "status": self.status(),
        });
        serde_json::from_value(node).unwrap()
    }

    async fn create_node(&self, mut node: Node) {
        (node.metadata.uid, node.metadata.resource_version) = (None, None);
        let created = self.nodes.create(&PostParams::default(), &node).await;
        created.unwrap();
    }

    async fn delete_node(&self) -> Node {
        let node = self.node().await.unwrap();
        let deleted = self
            .nodes
            .delete(&self.name, &DeleteParams::default())
            .await;
        deleted.unwrap();
        node
    }

    pub(crate) async fn node(&self) -> Option<Node> {
        self.nodes.get_opt(&self.name).await.unwrap()
    }

    /// Whether the pod's object still keeps a controller from starting a replacement.
    pub(crate) async fn has_pod(&self) -> bool {
        let pod = self.pods.get_opt(&self.name).await.unwrap();
        pod.is_some_and(|pod| pod.status.unwrap().phase.unwrap() == "Running")
    }

    /// As in a drain: the kubelet stops the pod, and then deletes its object.
    pub(crate) async fn evict_pod(&mut self) {
        self.runs_pod = false;
        let at_once = DeleteParams::default().grace_period(0);
        self.pods.delete(&self.name, &at_once).await.unwrap();
    }

    pub(crate) async fn assert_no_double_run(&self) {
        let safe = !self.runs_pod || self.has_pod().await;
        assert!(safe, "{}: the pod was released while it ran", self.name);
    }

    async fn step(&self, lab: &Lab) -> Option<Step> {
        let fence = self.fences.get_opt(&self.name).await.unwrap()?;
        let node = self.node().await?;
        let is_current = node.metadata.uid == Some(fence.spec.node_uid);
        Some(match fence.status.filter(|_| is_current)?.phase {
            Phase::Pending => Step::Pending,
            Phase::Admitted => Step::Admitted,
            Phase::PoweringOff if lab.bmcs.is_on(&self.name) => Step::PoweringOff,
            Phase::PoweringOff => Step::PoweredOff,
            Phase::Releasing if !is_tainted(&node) => Step::Releasing,
            Phase::Releasing if self.has_pod().await => Step::Tainted,
            Phase::Releasing => Step::PodDeleted,
            Phase::Released => Step::Released,
            Phase::Returning => Step::Returning,
            Phase::Completed => Step::Completed,
            Phase::Aborted => Step::Aborted,
        })
    }

    /// Lets the next event happen if its step has come. Returns the aggregator's view of the node.
    pub(crate) async fn on_query(&mut self, lab: &Lab) -> Option<Value> {
        self.assert_no_double_run().await;
        self.queries += 1;
        let step = self.step(lab).await;
        let event = match self.script.front() {
            Some((due, _)) if step == Some(*due) => self.script.pop_front().map(|(_, event)| event),
            _ => (step == Some(Step::Returning) && !self.reachable).then_some(Event::Return),
        };
        match event {
            None => {}
            Some(Event::Kill) => lab.restart_fencer().await,
            Some(Event::Return) => {
                self.reconnect(lab).await;
                let patch = Patch::Merge(json!({"status": self.status()}));
                let params = PatchParams::default();
                let patched = self.nodes.patch_status(&self.name, &params, &patch).await;
                patched.unwrap();
            }
            Some(Event::Delete) => drop(self.delete_node().await),
            Some(Event::Register) => {
                self.delete_node().await;
                self.reconnect(lab).await;
                self.create_node(self.new_node()).await;
            }
            Some(Event::Restore) => self.create_node(self.delete_node().await).await,
        }
        let verdict = if self.reachable {
            "Alive"
        } else {
            "Unreachable"
        };
        Some(json!({
            "uid": self.node().await?.metadata.uid,
            "verdict": verdict,
            "since_ms": SILENT_MS,
            "heard_ms_ago": self.agent_left_ms.map(|before| SILENT_MS + before),
        }))
    }

    /// The kubelet reaches the API server again, and runs the pod if it is still there.
    async fn reconnect(&mut self, lab: &Lab) {
        self.power_on(lab);
        self.reachable = true;
        self.runs_pod = self.has_pod().await;
    }

    fn power_on(&mut self, lab: &Lab) {
        self.boots += u32::from(!lab.bmcs.is_on(&self.name));
        lab.bmcs.report(&self.name, true);
    }

    pub(crate) async fn apply_bmc_command(&mut self, lab: &Lab) {
        match lab.bmcs.take_command(&self.name) {
            None => {}
            Some(true) => self.power_on(lab),
            Some(false) => {
                assert!(!self.reachable, "{}: a Ready node lost power", self.name);
                self.assert_no_double_run().await;
                self.runs_pod = false;
                self.power_cuts += 1;
                lab.bmcs.report(&self.name, false);
            }
        }
    }

    /// Fails until the script has run, the fence has ended, and only the user's taint is left.
    pub(crate) async fn ensure_recovered(&self) -> anyhow::Result<()> {
        let (name, script) = (&self.name, &self.script);
        let fence = self.fences.get_opt(name).await?;
        let status = fence.as_ref().and_then(|fence| fence.status.as_ref());
        let state = status.map(|status| (status.phase, &status.message));
        let ended =
            state.is_none_or(|(phase, _)| matches!(phase, Phase::Completed | Phase::Aborted));
        anyhow::ensure!(script.is_empty() && ended, "{name}: {state:?} {script:?}");
        let Some(node) = self.node().await else {
            anyhow::ensure!(fence.is_none(), "{name}: the fence has outlived its Node");
            return Ok(());
        };
        anyhow::ensure!(
            self.reachable && !is_tainted(&node),
            "{name}: {:?}",
            node.spec
        );
        let taints = node.spec.unwrap().taints.unwrap();
        anyhow::ensure!(
            taints.iter().any(|taint| taint.key == OTHER_TAINT),
            "{name}: {taints:?}"
        );
        Ok(())
    }
}
