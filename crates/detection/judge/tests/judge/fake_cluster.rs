//! A fake cluster in virtual time around one judge: hosts with an agent and a kubelet, an API
//! server and a writer. It contains no detection logic.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::time::Duration;

use swimlet_judge::{
    AgentPod, AnswerSeen, Ask, BreakerStatus, Config, Decision, Finding, HeartbeatRequest, Input,
    Judge, LeaseRead, Lifecycle, MemberChange, Mode, NodeRef, NodeRoute, NodeSeen, Notice,
    OrderBasis, Output, PodOrder, PodReport, Policy, Profile, ReadyCondition, ReadyStatus, Routes,
    Rule, Switches, Verdict, WatchHealth, WriteOutcome,
};
use swimlet_protocol::{
    AgentAnswer, Check, ClusterId, MemberKey, Moment, NodeName, PortAnswer, Role, Zone,
};

/// The resolution of virtual time.
const STEP: Duration = Duration::from_millis(20);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// When a crashed node's replicas are marked: "after about 3 s" (docs/operate/rollout.md).
pub(super) const REPLICAS_LEAVE: Range<Duration> = secs(2)..secs(4);
/// When its Node is marked. The delay starts at the first missed probe.
pub(super) const NODE_FOLLOWS: Range<Duration> = secs(40)..secs(43);

/// What a decision marks, and on which verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Replicas(Verdict),
    Node(Verdict),
}

/// The marks of a failure that lasts.
pub(super) const fn both_steps(verdict: Verdict) -> [Mark; 2] {
    [Mark::Replicas(verdict), Mark::Node(verdict)]
}

/// A mark at the time of its decision or its write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Marked {
    pub(super) at: Moment,
    pub(super) node: String,
    pub(super) mark: Mark,
    pub(super) rule: Rule,
}

impl Marked {
    fn new(at: Moment, decision: &Decision) -> Self {
        Self {
            at,
            node: decision.node.name.to_string(),
            mark: match decision.node_mark_in {
                Some(_) => Mark::Replicas(decision.verdict),
                None => Mark::Node(decision.verdict),
            },
            rule: decision.rule,
        }
    }

    pub(super) const fn is_node(&self) -> bool {
        matches!(self.mark, Mark::Node(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kubelet {
    Works,
    /// Not running, so its port refuses connections.
    Killed,
    /// Accepts connections and never responds.
    Hung,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AgentState {
    Running,
    Killed,
    Left,
    Absent,
}

/// A fake host. A test may change any field at any time.
#[derive(Clone, Debug)]
pub(super) struct FakeHost {
    pub(super) key: MemberKey,
    pub(super) uid: u32,
    pub(super) zone: &'static str,
    pub(super) address: IpAddr,
    /// An address that the Node lists first, and that never responds.
    pub(super) dead_address: Option<IpAddr>,
    /// A host without power sends no packets.
    pub(super) power: bool,
    pub(super) agent: AgentState,
    pub(super) kubelet: Kubelet,
    /// The host's side of a network partition. Aggregators are on side 0.
    pub(super) side: u8,
    pub(super) reaches_api: bool,
    /// The kubelet sends no heartbeats, but its ports still respond.
    pub(super) heartbeats_stopped: bool,
    pub(super) reports_status: bool,
    pub(super) reverts_marks: bool,
    /// The agent's self-check reports are lost.
    pub(super) reports_lost: bool,
    /// No observer probes the agent, as if all its observers had failed.
    pub(super) unobserved: bool,
    pub(super) mesh_blocked: bool,
    pub(super) port_blocked: bool,
    /// Whether verifiers have reached the kubelet port before.
    pub(super) port_baseline: bool,
    /// Whether verifiers have reached the agent before.
    pub(super) agent_baseline: bool,
    /// The host can send packets but receives none.
    pub(super) drops_inbound: bool,
    /// The leader's mesh has declared the agent down, and no longer lists it as an observer.
    pub(super) declared_down: bool,
    /// The agent reports every node silent, as an observer and as a verifier.
    pub(super) accuses_all: bool,
    /// Overrides the agent's self-checks of the kubelet and the API server.
    pub(super) reported_checks: Option<(Check, Check)>,
    /// The agent's local health multiplier.
    pub(super) health: u8,
    /// The host reaches every running host, even across a partition.
    pub(super) reaches_all: bool,
    /// As a verifier, the agent reports that every agent answers.
    pub(super) reports_all_alive: bool,
    /// When the agent last reached each other agent. A missing entry means long ago.
    pub(super) reached: BTreeMap<MemberKey, Moment>,
    /// As a verifier, the agent has never reached any node.
    pub(super) has_no_baseline: bool,
    /// The agent ignores verification requests.
    pub(super) frozen_verifier: bool,
    pub(super) lease: Option<u64>,
    pub(super) lease_duration: Duration,
    pub(super) lease_may_have_ended: bool,
    pub(super) hold: bool,
    /// A label says that the node runs no agent.
    has_opted_out: bool,
    pub(super) cordoned: bool,
    pub(super) deleting: bool,
    pub(super) lifecycle: Vec<Lifecycle>,
    pub(super) ready: Option<ReadyCondition>,
    /// The agent pod; `None` for a node that cannot be asked for a heartbeat.
    pub(super) pod: Option<AgentPod>,
    /// The kubelet's pod watch delivers nothing, so it does not echo.
    pub(super) stalled_watch: bool,
    missed_since: Option<Moment>,
    next_claim: Moment,
    unknown_since: Option<Moment>,
    phase: Duration,
}

/// The judge under test and its environment.
pub(super) struct FakeCluster {
    asked_nodes: std::collections::VecDeque<NodeRef>,
    pub(super) now: Moment,
    pub(super) judge: Judge,
    pub(super) hosts: BTreeMap<String, FakeHost>,
    /// Aggregators by name, and the node each runs on.
    pub(super) aggregators: BTreeMap<String, Option<String>>,
    pub(super) decisions: Vec<(Moment, Decision)>,
    pub(super) notices: Vec<(Moment, Notice)>,
    pub(super) orders: Vec<(Moment, NodeName, PodOrder)>,
    /// What the latest order rests on.
    pub(super) last_basis: OrderBasis,
    /// What the pod controller reports of each second step.
    pub(super) second_step: Option<PodReport>,
    pub(super) outputs: Vec<Output>,
    pub(super) requests: Vec<HeartbeatRequest>,
    /// Whether new nodes get an agent pod.
    pub(super) has_pods: bool,
    /// Every decision to mark replicas or a Node. A test that expects no mark checks these, so that
    /// the writer's own checks hide no wrong decision.
    pub(super) decided_marks: Vec<Marked>,
    /// Those of them that the writer applied.
    pub(super) writes: Vec<Marked>,
    pub(super) enforce: bool,
    pub(super) api_works: bool,
    /// Admission denies every heartbeat request.
    pub(super) denies_requests: bool,
    /// It denies only those through Nodes.
    pub(super) denies_node_requests: bool,
    /// The Nodes whose status carries a heartbeat request; `None` while that route is off.
    node_requests: Option<BTreeSet<String>>,
    /// If set, writes fail with this outcome.
    pub(super) write_error: Option<WriteOutcome>,
    /// How long a decision is queued at the writer.
    pub(super) writer_latency: Duration,
    /// The queued decisions and when they are due, one per node.
    write_queue: BTreeMap<String, (Moment, Decision)>,
    pub(super) lease_reads: u32,
    /// How long the API server takes to answer a Lease read.
    pub(super) lease_latency: Duration,
    /// The number of upcoming Lease reads that fail.
    pub(super) failing_lease_reads: u32,
    /// When each successful Lease read was answered, and for which node.
    pub(super) successful_lease_reads: Vec<(Moment, String)>,
    /// Whether observers send failure reports.
    pub(super) sends_reports: bool,
    /// A verifier receives only the first of the datagrams that are sent to it at once.
    pub(super) drops_extra_datagrams: bool,
    asked_last: BTreeMap<MemberKey, Moment>,
    /// The number of verifier replies, not counting quorum checks.
    pub(super) verifications: u32,
    /// How often each verifier has answered about each node.
    pub(super) answered: BTreeMap<(MemberKey, MemberKey), u32>,
    /// The minimum time that a verifier takes to reply.
    pub(super) verifier_latency: Duration,
    /// Whether the judge's process is paused. Its inputs are lost meanwhile.
    stopped: bool,
    queue: BTreeMap<(Moment, u64), Input>,
    seq: u64,
    next_address: u32,
}

pub(super) fn key(role: Role, name: &str) -> MemberKey {
    let cluster: ClusterId = "test".parse().unwrap();
    MemberKey::of(&cluster, role, &node_name(name))
}

pub(super) fn node_name(name: &str) -> NodeName {
    name.parse().unwrap()
}

pub(super) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl FakeCluster {
    /// A healthy cluster in steady state: `count` nodes spread over `zones`, and three aggregators
    /// on separate hosts. The judge has led for 40 s.
    pub(super) fn of(count: usize, zones: &[&'static str], profile: Profile) -> Self {
        let mut cluster = Self::empty(profile);
        for index in 0..count {
            cluster.add(&format!("n{index}"), zones[index % zones.len()]);
        }
        cluster.warm_up();
        cluster
    }

    /// Like [`Self::of`], but no node can be asked for a heartbeat, as with kubelets before 1.34.
    pub(super) fn unaskable(count: usize, zones: &[&'static str], profile: Profile) -> Self {
        let mut cluster = Self::of(count, zones, profile);
        cluster.remove_pods();
        cluster
    }

    pub(super) fn remove_pods(&mut self) {
        self.has_pods = false;
        for name in self.hosts.keys().cloned().collect::<Vec<_>>() {
            self.host(&name).pod = None;
            self.send_pod(&name);
        }
    }

    /// Sends the node's agent pod to the judge, as the pod watch would.
    pub(super) fn send_pod(&mut self, name: &str) {
        let host = &self.hosts[name];
        let pod = host
            .pod
            .clone()
            .filter(|_| host.agent != AgentState::Absent);
        let node = node_name(name);
        self.feed(Input::AgentPod { node, pod });
    }

    /// Turns on heartbeat requests through Nodes.
    pub(super) fn allow_node_requests(&mut self) {
        self.node_requests = Some(BTreeSet::new());
        for name in self.hosts.keys().cloned().collect::<Vec<_>>() {
            self.set_node_request(&name, NodeRoute::Idle);
        }
    }

    fn set_node_request(&mut self, name: &str, route: NodeRoute) {
        let requests = self.node_requests.as_mut().unwrap();
        requests.remove(name);
        requests.extend((route == NodeRoute::Requested).then(|| name.to_owned()));
        let routes = Routes {
            agent_runs: true,
            node: route,
            kubelet_minor: None,
        };
        self.judge.handle(
            self.now,
            Input::Routes {
                node: node_name(name),
                routes,
            },
        );
        self.feed(Input::Wake);
    }

    fn has_node_request(&self, name: &str) -> bool {
        let requests = self.node_requests.as_ref();
        requests.is_some_and(|requests| requests.contains(name))
    }

    /// The API server raises the pod's generation.
    fn request(&mut self, request: HeartbeatRequest) {
        let (node, works) = (
            request.node.clone(),
            self.api_works && !self.denies_requests,
        );
        let pod = self
            .hosts
            .get_mut(node.as_str())
            .and_then(|host| host.pod.as_mut());
        match pod.filter(|pod| works && pod.generation == request.generation) {
            Some(pod) => {
                pod.generation += 1;
                pod.requested = pod.generation;
                let pod = Some(pod.clone());
                self.schedule(millis(10), Input::AgentPod { node, pod });
            }
            None => self.schedule(millis(10), Input::RequestFailed(node)),
        }
        self.requests.push(request);
    }

    /// Like [`Self::of`] with the default profile, and with some safeguards turned off.
    pub(super) fn with_switches(count: usize, zones: &[&'static str], switches: Switches) -> Self {
        let mut cluster = Self::empty(Profile::Default);
        let config = Config::new(key(Role::Aggregator, "agg-0"));
        cluster.judge = Judge::with_switches(cluster.now, config, switches);
        for index in 0..count {
            cluster.add(&format!("n{index}"), zones[index % zones.len()]);
        }
        cluster.warm_up();
        cluster
    }

    /// Nine nodes in three zones, with this [`Config::mode_without_requests`].
    pub(super) fn without_requests_in(mode: Option<Mode>) -> Self {
        Self::configured(|config| config.mode_without_requests = mode)
    }

    /// Nine nodes in three zones, with a change to the default settings.
    pub(super) fn configured(change: impl FnOnce(&mut Config)) -> Self {
        let mut cluster = Self::empty(Profile::Default);
        let mut config = Config::new(key(Role::Aggregator, "agg-0"));
        change(&mut config);
        cluster.judge = Judge::new(cluster.now, config);
        for index in 0..9 {
            cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
        }
        cluster.warm_up();
        cluster
    }

    /// A cluster without nodes. Except for the profile, its judge has the default settings.
    pub(super) fn empty(profile: Profile) -> Self {
        let now = Moment::ORIGIN + secs(100_000);
        let me = key(Role::Aggregator, "agg-0");
        let config = Config {
            profile,

            ..Config::new(me)
        };
        Self {
            now,
            judge: Judge::new(now, config),
            hosts: BTreeMap::new(),
            aggregators: (0..3)
                .map(|index| (format!("agg-{index}"), Some(format!("cp-{index}"))))
                .collect(),
            decisions: Vec::new(),
            notices: Vec::new(),
            asked_nodes: std::collections::VecDeque::new(),
            orders: Vec::new(),
            last_basis: OrderBasis::default(),
            second_step: Some(PodReport::AllMarked),
            outputs: Vec::new(),
            requests: Vec::new(),
            has_pods: true,
            decided_marks: Vec::new(),
            writes: Vec::new(),
            enforce: true,
            api_works: true,
            denies_requests: false,
            denies_node_requests: false,
            node_requests: None,
            write_error: None,
            writer_latency: Duration::ZERO,
            write_queue: BTreeMap::new(),
            lease_reads: 0,
            lease_latency: millis(10),
            failing_lease_reads: 0,
            successful_lease_reads: Vec::new(),
            sends_reports: true,
            drops_extra_datagrams: false,
            asked_last: BTreeMap::new(),
            verifications: 0,
            answered: BTreeMap::new(),
            verifier_latency: millis(20),
            stopped: false,
            queue: BTreeMap::new(),
            seq: 0,
            next_address: 1,
        }
    }

    pub(super) fn add(&mut self, name: &str, zone: &'static str) {
        let index = self.next_address;
        self.next_address += 1;
        let phase = millis(u64::from(index) * 737 % 10_000);
        self.hosts.insert(
            name.to_owned(),
            FakeHost {
                key: key(Role::Agent, name),
                uid: index,
                zone,
                address: IpAddr::V4(Ipv4Addr::from(0x0a00_0000 + index)),
                dead_address: None,
                power: true,
                agent: AgentState::Running,
                kubelet: Kubelet::Works,
                side: 0,
                reaches_api: true,
                heartbeats_stopped: false,
                reports_status: true,
                reverts_marks: true,
                reports_lost: false,
                unobserved: false,
                mesh_blocked: false,
                port_blocked: false,
                port_baseline: true,
                agent_baseline: true,
                drops_inbound: false,
                declared_down: false,
                accuses_all: false,
                reported_checks: None,
                health: 0,
                reaches_all: false,
                reports_all_alive: false,
                reached: BTreeMap::new(),
                has_no_baseline: false,
                frozen_verifier: false,
                lease: Some(1),
                lease_duration: secs(40),
                lease_may_have_ended: false,
                hold: false,
                has_opted_out: false,
                cordoned: false,
                deleting: false,
                lifecycle: Vec::new(),
                ready: Some(ReadyCondition {
                    status: ReadyStatus::True,
                    reason: "KubeletReady".to_owned(),
                    heartbeat: Some(1),
                    transition: Some(1),
                    ours: false,
                }),
                pod: self.has_pods.then(|| AgentPod {
                    uid: format!("pod-{index}").into(),
                    generation: 1,
                    requested: 0,
                    observed: Some(1),
                }),
                stalled_watch: false,
                missed_since: None,
                next_claim: self.now,
                unknown_since: None,
                phase,
            },
        );
    }

    /// Makes the judge the leader, runs for 40 s, and clears the recorded outputs.
    pub(super) fn warm_up(&mut self) {
        self.start();
        self.feed(Input::Leadership(true));
        self.run(secs(40));
        assert_eq!(self.decided_marks, []);
        self.decisions.clear();
        self.notices.clear();
        self.outputs.clear();
        self.lease_reads = 0;
    }

    /// Sends the initial state of the cluster to the judge, without electing it.
    pub(super) fn start(&mut self) {
        let aggregators: Vec<(String, Option<String>)> = self
            .aggregators
            .iter()
            .map(|(name, host)| (name.clone(), host.clone()))
            .collect();
        for (name, host) in aggregators {
            self.feed(Input::Member {
                key: key(Role::Aggregator, &name),
                change: MemberChange::Joined,
                aggregator: true,
                host: host.map(|host| node_name(&host)),
                heard_age: None,
            });
        }
        let names: Vec<String> = self.hosts.keys().cloned().collect();
        for name in names {
            self.send_node(&name);
            self.send_pod(&name);
            if self.hosts[&name].answers_mesh() && self.hosts[&name].side == 0 {
                self.feed(Input::Heard {
                    node: key(Role::Agent, &name),
                    age: Duration::ZERO,
                });
            }
        }
        self.feed(Input::NodeWatch(WatchHealth::Fresh));
        self.feed(Input::NodesListed);
    }

    pub(super) fn host(&mut self, name: &str) -> &mut FakeHost {
        self.hosts.get_mut(name).unwrap()
    }

    pub(super) fn update_hosts(
        &mut self,
        names: impl IntoIterator<Item = usize>,
        f: impl Fn(&mut FakeHost),
    ) {
        for index in names {
            f(self.host(&format!("n{index}")));
        }
    }

    pub(super) fn node_ref(&self, name: &str) -> NodeRef {
        NodeRef {
            name: node_name(name),
            uid: format!("uid-{}", self.hosts[name].uid).into(),
        }
    }

    /// Sends the Node to the judge, as the Node watch would.
    pub(super) fn send_node(&mut self, name: &str) {
        self.feed(Input::Node(self.node_seen(name)));
    }

    fn node_seen(&self, name: &str) -> NodeSeen {
        let host = &self.hosts[name];
        NodeSeen {
            node: self.node_ref(name),
            key: key(Role::Agent, name),
            zone: host.zone.parse::<Zone>().unwrap(),
            addresses: host.addresses(),
            kubelet_port: 10_250,
            ready: host.ready.clone(),
            hold: host.hold,
            cordoned: host.cordoned,
            deleting: host.deleting,
            reclaimed: false,
            lifecycle: host.lifecycle.clone(),
            agentless: host.has_opted_out,
        }
    }

    pub(super) fn set_policy(&mut self, name: &str, policy: Option<Policy>) {
        let node = self.node_ref(name);
        self.judge.handle(self.now, Input::Policy { node, policy });
        while let Some(output) = self.judge.poll() {
            self.perform(output);
        }
    }

    /// Reports a reading of this age, and returns whether the node is then proven off.
    pub(super) fn prove_off(&mut self, node: &NodeRef, age: Duration) -> bool {
        self.judge.handle(
            self.now,
            Input::ProvenOff {
                node: node.clone(),
                age,
            },
        );
        self.judge.is_proven_off(node)
    }

    pub(super) fn set_waiting_pods(&mut self, pods: swimlet_judge::WaitingPods) {
        self.judge.handle(self.now, Input::WaitingPods(pods.into()));
        while let Some(output) = self.judge.poll() {
            self.perform(output);
        }
    }

    /// Makes the node's agent leave gracefully.
    pub(super) fn leave(&mut self, name: &str) {
        self.host(name).agent = AgentState::Left;
        self.membership(name, MemberChange::Left);
    }

    pub(super) fn membership(&mut self, name: &str, change: MemberChange) {
        self.feed(Input::Member {
            key: key(Role::Agent, name),
            change,
            aggregator: false,
            host: None,
            heard_age: None,
        });
    }

    pub(super) fn kill(&mut self, name: &str) {
        self.host(name).power = false;
    }

    pub(super) fn is_ready(&self, name: &str) -> bool {
        let ready = self.hosts[name].ready.as_ref();
        ready.is_some_and(|ready| ready.status == ReadyStatus::True)
    }

    pub(super) fn verdict(&self, name: &str) -> Verdict {
        self.judge.standing(&node_name(name)).unwrap().verdict
    }

    /// The latest order for a node's pods.
    pub(super) fn order(&self, name: &str) -> PodOrder {
        let latest = self.orders.iter().rfind(|it| it.1.as_str() == name);
        latest.map_or(PodOrder::Leave, |it| it.2)
    }

    pub(super) fn breakers(&self) -> BreakerStatus {
        self.judge.breakers()
    }

    /// Whether the judge has ordered the restore of a node's replicas.
    pub(super) fn was_restored(&self, name: &str) -> bool {
        let mut orders = self.orders.iter();
        orders.any(|it| it.1.as_str() == name && it.2 == PodOrder::Restore)
    }

    fn writes_about(&self, name: &str) -> impl Iterator<Item = &Marked> {
        self.writes.iter().filter(move |write| write.node == name)
    }

    /// Each applied mark of a node.
    pub(super) fn marks(&self, name: &str) -> Vec<Mark> {
        self.writes_about(name).map(|write| write.mark).collect()
    }

    /// Runs until a node's Node has been marked.
    #[track_caller]
    pub(super) fn await_node_mark(&mut self, name: &str, within: Duration) {
        self.run_until(within, |cluster| {
            cluster.writes_about(name).any(Marked::is_node)
        });
    }

    /// The number of nodes that have had a mark of either step.
    pub(super) fn marked_nodes(&self) -> usize {
        BTreeSet::from_iter(self.writes.iter().map(|write| &write.node)).len()
    }

    /// The number of times that a Node was marked.
    pub(super) fn node_marks(&self) -> usize {
        self.writes.iter().filter(|write| write.is_node()).count()
    }

    /// The time from `since` to the node's next mark of either step.
    pub(super) fn marked_after(&self, name: &str, since: Moment) -> Option<Duration> {
        let next = self.writes_about(name).find(|write| write.at >= since);
        next.map(|write| write.at.since(since))
    }

    /// The time from `since` to the next mark of the Node itself.
    pub(super) fn node_marked_after(&self, name: &str, since: Moment) -> Option<Duration> {
        let mut writes = self.writes_about(name);
        let next = writes.find(|write| write.is_node() && write.at >= since);
        next.map(|write| write.at.since(since))
    }

    /// Kills a node, and runs until its Node is marked in the usual time.
    #[track_caller]
    pub(super) fn kill_and_await_node_mark(&mut self, name: &str) {
        let failed_at = self.now;
        self.kill(name);
        self.run_until(NODE_FOLLOWS.end, |cluster| {
            cluster.node_marked_after(name, failed_at).is_some()
        });
    }

    /// The verdict and rule of every decision about a node, whether or not it was written.
    pub(super) fn verdicts(&self, name: &str) -> Vec<(Verdict, Rule)> {
        self.decisions
            .iter()
            .filter(|(_, decision)| decision.node.name == node_name(name))
            .map(|(_, decision)| (decision.verdict, decision.rule))
            .collect()
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now += STEP;
            self.step_hosts();
            while let Some(entry) = self.queue.first_entry() {
                if entry.key().0 > self.now {
                    break;
                }
                let input = entry.remove();
                self.count_answers(&input);
                self.feed(input);
            }
            if self.judge.next_wake().is_some_and(|at| at <= self.now) {
                self.feed(Input::Wake);
            }
            while let Some(node) = self.asked_nodes.pop_front() {
                let is_stored =
                    self.api_works && !self.denies_requests && !self.denies_node_requests;
                if is_stored {
                    self.set_node_request(node.name.as_str(), NodeRoute::Requested);
                }
                self.feed(Input::NodeRequestEnded { node, is_stored });
            }
            let now = self.now;
            while let Some(due) = self.write_queue.values().find(|(at, _)| *at <= now) {
                let name = due.1.node.name.as_str().to_owned();
                if let Some((_, decision)) = self.write_queue.remove(&name) {
                    self.write(&decision);
                }
            }
        }
    }

    /// Pauses the judge's process while the rest of the cluster runs.
    pub(super) fn stop(&mut self, duration: Duration) {
        self.stopped = true;
        self.run(duration);
        self.stopped = false;
    }

    /// Runs until a condition holds; fails after `limit`.
    #[track_caller]
    pub(super) fn run_until(&mut self, limit: Duration, done: impl Fn(&Self) -> bool) {
        let end = self.now + limit;
        while !done(self) {
            assert!(self.now < end, "not within {limit:?}");
            self.run(STEP);
        }
    }

    pub(super) fn feed(&mut self, input: Input) {
        if self.stopped {
            return;
        }
        self.judge.handle(self.now, input);
        while let Some(output) = self.judge.poll() {
            self.perform(output);
        }
    }

    fn count_answers(&mut self, input: &Input) {
        if let Input::Verified {
            verifier, answers, ..
        } = input
        {
            self.verifications += u32::from(!answers.is_empty());
            for answer in answers {
                *self
                    .answered
                    .entry((*verifier, answer.subject))
                    .or_default() += 1;
            }
        }
    }

    pub(super) fn schedule(&mut self, delay: Duration, input: Input) {
        self.seq += 1;
        self.queue.insert((self.now + delay, self.seq), input);
    }

    /// Answers a request for a node's observers with the first ten other hosts by name.
    pub(super) fn send_observers(&mut self, subject: MemberKey) {
        let hosts = self.hosts.values().filter(|host| !host.declared_down);
        let observers = hosts
            .map(|host| host.key)
            .filter(|observer| *observer != subject)
            .take(10)
            .collect();
        self.schedule(millis(1), Input::Observers { subject, observers });
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Decide(decision) => self.enqueue(*decision),
            Output::Observe { subject } => self.send_observers(subject),
            Output::Verify { round, asks } => {
                for ask in asks {
                    self.verify(round, &ask);
                }
            }
            Output::RequestHeartbeat(request) => self.request(request),
            Output::ReadLease(node) => self.read_lease(node),
            Output::Notice(notice) => self.notices.push((self.now, notice)),
            Output::Pods { node, order, basis } => {
                self.orders.push((self.now, node.name.clone(), order));
                self.last_basis = *basis;
                if let Some(report) = self.second_step.filter(|_| order == PodOrder::MarkAll) {
                    self.schedule(millis(15), Input::Pods { node, report });
                }
            }
            Output::RequestThroughNode(node) => self.asked_nodes.push_back(node),
            other @ (Output::SuspectedNodes(_)
            | Output::ApiHostSilent(_)
            | Output::StepDown { .. }
            | Output::SilentHosts(_)
            | Output::RequestProof(_)) => self.outputs.push(other),
        }
    }

    fn read_lease(&mut self, node: NodeRef) {
        self.lease_reads += 1;
        let fails = !self.api_works || self.failing_lease_reads > 0;
        self.failing_lease_reads = self.failing_lease_reads.saturating_sub(1);
        if !fails {
            let answered = self.now + self.lease_latency;
            self.successful_lease_reads
                .push((answered, node.name.to_string()));
        }
        let read = match self.hosts.get(node.name.as_str()) {
            _ if fails => LeaseRead::Failed,
            None => LeaseRead::None,
            Some(host) => match host.lease {
                None => LeaseRead::None,
                Some(fingerprint) => LeaseRead::Renewed {
                    fingerprint,
                    duration: Some(host.lease_duration),
                    may_have_ended: host.lease_may_have_ended,
                },
            },
        };
        self.schedule(self.lease_latency, Input::Lease { node, read });
    }

    /// Queues a decision at the writer, where it replaces any earlier one about the node.
    fn enqueue(&mut self, decision: Decision) {
        self.decisions.push((self.now, decision.clone()));
        let name = decision.node.name.as_str().to_owned();
        self.write_queue.remove(&name);
        if decision.verdict.reason().is_some() {
            self.decided_marks.push(Marked::new(self.now, &decision));
            if self.writer_latency.is_zero() {
                self.write(&decision);
            } else {
                let due = self.now + self.writer_latency;
                self.write_queue.insert(name, (due, decision));
            }
        }
    }

    /// Whether a live read of the Node or its Lease invalidates a decision, as in the client's
    /// `staleness.rs`.
    fn is_superseded(&self, decision: &Decision) -> bool {
        let (host, evidence) = (&self.hosts[decision.node.name.as_str()], &decision.evidence);
        let ready = host.ready.as_ref();
        let has_renewed = (host.lease.zip(evidence.lease)).is_some_and(|(now, then)| now != then);
        host.hold
            || (host.has_opted_out && decision.verdict != Verdict::HeartbeatSilent)
            || ready.is_none_or(|ready| ready.status == ReadyStatus::Unknown)
            || host.ready != evidence.ready
            || has_renewed
    }

    /// Applies a decision as the writer does: after live reads, it marks the replicas or the Node.
    fn write(&mut self, decision: &Decision) {
        let Some(reason) = decision.verdict.reason() else {
            return;
        };
        let name = decision.node.name.as_str().to_owned();
        let same_node = self.hosts.contains_key(&name) && self.node_ref(&name) == decision.node;
        let policy = self.judge.policy(&decision.node);
        let enforce = policy.map_or(self.enforce, |policy| policy.mode == Mode::Enforce);
        let outcome = if !same_node {
            WriteOutcome::Gone
        } else if !self.api_works {
            WriteOutcome::Failed
        } else if self.is_superseded(decision) {
            WriteOutcome::Superseded
        } else if let Some(refused) = self.write_error {
            refused
        } else if decision.node_mark_in.is_some() && enforce {
            WriteOutcome::PodsOnly
        } else if decision.node_mark_in.is_some() {
            WriteOutcome::WouldMarkPods
        } else if !enforce {
            WriteOutcome::WouldWrite
        } else {
            WriteOutcome::Written
        };
        if matches!(outcome, WriteOutcome::PodsOnly | WriteOutcome::Written) {
            self.writes.push(Marked::new(self.now, decision));
        }
        if outcome == WriteOutcome::Written {
            let now = self.now;
            let host = self.host(&name);
            host.unknown_since = Some(now);
            if let Some(ready) = &mut host.ready {
                ready.status = ReadyStatus::Unknown;
                ready.reason = reason.to_owned();
                ready.transition = ready.transition.map(|at| at + 1);
                ready.ours = true;
            }
            self.schedule(millis(25), Input::Node(self.node_seen(&name)));
        }
        self.schedule(
            millis(15),
            Input::Written {
                node: decision.node.clone(),
                decision_id: decision.decision_id,
                outcome,
            },
        );
    }

    /// Runs one verifier's checks and schedules its reply.
    fn verify(&mut self, round: u32, ask: &Ask) {
        let Some(verifier) = self.verifier_host(ask.verifier) else {
            return;
        };
        let before = self.asked_last.insert(ask.verifier, self.now);
        if self.drops_extra_datagrams && before == Some(self.now) {
            return;
        }
        let mut silent = false;
        let answers: Vec<AnswerSeen> = ask
            .subjects
            .iter()
            .enumerate()
            .map(|(index, subject)| {
                let answer = self.answer(&verifier, index, subject.subject, subject.kubelet.ip());
                silent |= answer.agent != AgentAnswer::Answers;
                answer
            })
            .collect();
        let delay = self
            .verifier_latency
            .max(millis(if silent { 550 } else { 0 }));
        self.schedule(
            delay,
            Input::Verified {
                verifier: ask.verifier,
                round,
                health: verifier.health,
                answers,
            },
        );
    }

    /// The verifier's host, if the verifier can reply to the judge.
    fn verifier_host(&self, verifier: MemberKey) -> Option<FakeHost> {
        let aggregator = self
            .aggregators
            .iter()
            .find(|(name, _)| key(Role::Aggregator, name) == verifier);
        if let Some((_, host)) = aggregator {
            let host = host.as_ref().and_then(|host| self.hosts.get(host));
            return match host {
                Some(host) => host.power.then(|| host.clone()),
                None => Some(FakeHost::external(self.now)),
            };
        }
        let host = self.hosts.values().find(|host| host.key == verifier)?;
        (host.answers_mesh() && host.side == 0 && !host.frozen_verifier).then(|| host.clone())
    }

    fn answer(
        &self,
        verifier: &FakeHost,
        index: usize,
        subject: MemberKey,
        to: IpAddr,
    ) -> AnswerSeen {
        let host = self
            .hosts
            .values()
            .find(|host| host.key == subject)
            .unwrap();
        let same_side = verifier.side == host.side || verifier.reaches_all;
        let reach = same_side && !verifier.accuses_all && !verifier.drops_inbound;
        let agent = if verifier.reports_all_alive || (reach && host.answers_mesh()) {
            AgentAnswer::Answers
        } else {
            AgentAnswer::Silent
        };
        // The running host that has the address answers on the port.
        let holder = self
            .hosts
            .values()
            .find(|holder| holder.address == to && holder.power);
        let port = match holder {
            Some(holder) if reach && !holder.port_blocked && !holder.drops_inbound => {
                match holder.kubelet {
                    Kubelet::Works => PortAnswer::Tls {
                        names_node: holder.uid == host.uid,
                    },
                    Kubelet::Killed => PortAnswer::Refuses,
                    Kubelet::Hung => PortAnswer::Accepts,
                }
            }
            _ => PortAnswer::Silent,
        };
        AnswerSeen {
            subject,
            index: u8::try_from(index).unwrap(),
            agent,
            agent_reached: (host.agent_baseline && !verifier.has_no_baseline).then(|| {
                let reached = verifier.reached.get(&subject);
                self.now.since(reached.copied().unwrap_or(Moment::ORIGIN))
            }),
            port,
            port_baseline: host.port_baseline && !verifier.has_no_baseline,
        }
    }

    /// Runs every host's heartbeats, self-checks and probes for one step.
    fn step_hosts(&mut self) {
        let busy = self.hosts.iter().filter(|(_, host)| self.may_act(host));
        let names: Vec<String> = busy.map(|(name, _)| name.clone()).collect();
        for name in &names {
            self.heartbeat(name);
            self.self_report(name);
            self.probe(name);
        }
    }

    /// A host has nothing to do in most steps, and skipping it saves most of the tests' time.
    fn may_act(&self, host: &FakeHost) -> bool {
        let is_asked = (host.pod.as_ref()).is_some_and(|pod| pod.observed != Some(pod.generation));
        let is_probed = match host.missed_since {
            Some(_) => !host.is_missed() || self.now >= host.next_claim,
            None => host.is_missed(),
        };
        let phases = [Duration::ZERO, host.phase, host.phase * 30];
        phases.iter().any(|phase| self.is_due(secs(1), *phase))
            || self.is_due(host.lease_duration / 4, host.phase)
            || (host.power && is_asked)
            || is_probed
    }

    fn is_due(&self, period: Duration, phase: Duration) -> bool {
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap();
        let at = self.now.as_micros() + micros(phase);
        at % micros(period) < micros(STEP)
    }

    fn heartbeat(&mut self, name: &str) {
        let host = &self.hosts[name];
        let works = host.power && host.kubelet == Kubelet::Works && host.reaches_api;
        if !works || host.drops_inbound || host.heartbeats_stopped || !self.api_works {
            return;
        }
        let renews = self.is_due(host.lease_duration / 4, host.phase);
        let syncs_status = self.is_due(secs(10), host.phase + secs(3));
        let reports = host.reports_status && self.is_due(secs(300), host.phase * 30);
        let is_marked = host.unknown_since.is_some() && host.reverts_marks;
        let host = self.host(name);
        if renews {
            host.lease = host.lease.map(|lease| lease + 1);
        }
        if let Some(pod) = host.pod.as_mut().filter(|_| !host.stalled_watch)
            && pod.observed.replace(pod.generation) != Some(pod.generation)
        {
            let (node, pod) = (node_name(name), Some(pod.clone()));
            self.schedule(millis(40), Input::AgentPod { node, pod });
        }
        let is_asked = syncs_status && self.has_node_request(name);
        if reports || is_asked || (syncs_status && is_marked) {
            self.report_status(name, ReadyStatus::True);
        }
        if is_asked {
            self.set_node_request(name, NodeRoute::Idle);
        }
    }

    /// Writes the whole Ready condition, as the kubelet does.
    pub(super) fn report_status(&mut self, name: &str, status: ReadyStatus) {
        let host = self.host(name);
        host.unknown_since = None;
        if let Some(ready) = &mut host.ready {
            ready.status = status;
            ready.reason = "KubeletReady".to_owned();
            ready.heartbeat = ready.heartbeat.map(|at| at + 1);
            ready.ours = false;
        }
        self.send_node(name);
    }

    fn self_report(&mut self, name: &str) {
        let host = &self.hosts[name];
        let sends = host.power && host.agent == AgentState::Running && host.side == 0;
        let sends = sends && !host.reports_lost && !host.mesh_blocked;
        if !sends || !self.is_due(secs(10), host.phase + secs(1)) {
            return;
        }
        let kubelet = if host.kubelet == Kubelet::Works {
            Check::Passing
        } else {
            Check::Failing
        };
        let api = if host.reaches_api {
            Check::Passing
        } else {
            Check::Failing
        };
        let (kubelet, api) = host.reported_checks.unwrap_or((kubelet, api));
        self.schedule(
            millis(30),
            Input::Report {
                node: key(Role::Agent, name),
                age: millis(30),
                kubelet_healthz: kubelet,
                kubelet_port: kubelet,
                api,
            },
        );
        // An agent sends each report together with a keepalive.
        let (node, age) = (key(Role::Agent, name), millis(30));
        self.schedule(age, Input::Heard { node, age });
    }

    /// Sends the observers' failure reports about a silent node. The first observer reports when
    /// its probe times out, the others after their indirect probes, and then all of them every
    /// second.
    fn probe(&mut self, name: &str) {
        if !self.sends_reports {
            return;
        }
        let host = &self.hosts[name];
        let (is_missed, watched) = (host.is_missed(), host.is_observed());
        let now = self.now;
        let phase = millis(u64::from(host.uid) * 137 % 1_000);
        let host = self.host(name);
        if !is_missed {
            let was = host.missed_since.take().is_some();
            if was && watched {
                self.feed(Input::Heard {
                    node: self.hosts[name].key,
                    age: millis(5),
                });
            }
            self.send_false_accusations(name);
            return;
        }
        let missed = *host.missed_since.get_or_insert_with(|| {
            host.next_claim = now + phase + PROBE_TIMEOUT;
            now + phase
        });
        if now < host.next_claim {
            return;
        }
        let first = now.since(missed) < PROBE_TIMEOUT * 2;
        host.next_claim = now + if first { PROBE_TIMEOUT } else { secs(1) };
        let since_others = missed + PROBE_TIMEOUT;
        let observers: Vec<MemberKey> = self
            .hosts
            .iter()
            .filter(|(other, host)| {
                *other != name && host.answers_mesh() && host.side == 0 && !host.reaches_all
            })
            .map(|(_, host)| host.key)
            .chain(
                self.aggregators
                    .keys()
                    .map(|aggregator| key(Role::Aggregator, aggregator)),
            )
            .take(10)
            .collect();
        for (index, accuser) in observers.into_iter().enumerate() {
            let since = if index == 0 { missed } else { since_others };
            if index > 0 && first {
                break;
            }
            self.accuse(accuser, name, now.since(since));
        }
    }

    /// Hosts that receive no packets or accuse all nodes report this one every second.
    fn send_false_accusations(&mut self, name: &str) {
        if !self.is_due(secs(1), Duration::ZERO) {
            return;
        }
        let accusers: Vec<MemberKey> = self
            .hosts
            .iter()
            .filter(|(other, host)| {
                (host.drops_inbound || host.accuses_all)
                    && host.power
                    && host.agent == AgentState::Running
                    && *other != name
            })
            .map(|(_, host)| host.key)
            .collect();
        for accuser in accusers {
            self.accuse(accuser, name, millis(900));
        }
    }

    pub(super) fn accuse(&mut self, accuser: MemberKey, subject: &str, silent: Duration) {
        self.schedule(
            millis(10),
            Input::FailureReport {
                accuser,
                subject: self.hosts[subject].key,
                finding: Finding::Missed { silent },
                age: millis(10),
                health: 0,
            },
        );
    }
}

impl FakeHost {
    pub(super) fn opt_out(&mut self) {
        self.agent = AgentState::Absent;
        self.has_opted_out = true;
    }

    /// The addresses in the order that the Node lists them.
    fn addresses(&self) -> Vec<IpAddr> {
        self.dead_address
            .into_iter()
            .chain([self.address])
            .collect()
    }

    /// Whether the agent answers a probe that reaches its side of the network.
    pub(super) fn answers_mesh(&self) -> bool {
        self.power && self.agent == AgentState::Running && !self.drops_inbound && !self.mesh_blocked
    }

    fn is_observed(&self) -> bool {
        !matches!(self.agent, AgentState::Left | AgentState::Absent) && !self.unobserved
    }

    /// Whether its observers' probes go unanswered.
    fn is_missed(&self) -> bool {
        self.is_observed() && (!self.answers_mesh() || self.side != 0)
    }

    /// A host for an aggregator that runs on none of the fake nodes.
    fn external(now: Moment) -> Self {
        let mut cluster = FakeCluster::empty(Profile::Default);
        cluster.now = now;
        cluster.add("bystander", "");
        cluster.hosts.remove("bystander").unwrap()
    }
}
