//! The ground truth, as whoever injects the faults knows it.

/// Whether a condition held in the interval since the previous observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// During the whole interval.
    Always,
    /// During a part of it, or by chance, as under heavy packet loss.
    Sometimes,
    /// At no time.
    Never,
}

/// What was true of the cluster in the interval since the previous observation.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// An operator had paused marking, or swimlet was in observe mode, at some time.
    pub paused: bool,
    /// The elected aggregator ran and reached a working API server all the time.
    pub can_write: bool,
    /// An API server failed, so that the kubelets' watches through it may be deaf.
    pub api_server_lost: bool,
    /// Every node. A node keeps its index in all observations.
    pub nodes: Vec<Node>,
}

/// What was true of one node in the interval since the previous observation.
#[derive(Clone, Copy, Debug)]
pub struct Node {
    /// The Node object exists.
    pub exists: bool,
    /// It had an agent pod all the time, whatever became of the agent's process.
    pub has_agent_pod: bool,
    /// Whether its kubelet ran and reached the API server, so that it could have renewed a Lease.
    pub can_renew: Held,
    /// Whether the host answered the leader's side of the network, if only by a reset or an accepted
    /// connection.
    pub answers: Held,
    /// Its agent ran and exchanged packets with the leader's side of the network all the time.
    pub has_peers: bool,
    /// A heartbeat request through its pod would have reached a working kubelet, and its echo the leader,
    /// as fast as on other nodes. It is false for an old kubelet, a deaf watch, and while requests are denied.
    pub can_echo: bool,
    /// A missing echo was evidence all the time: requests to its running agent pod were accepted, its
    /// kubelet is new enough, and another kubelet could echo a control request.
    pub can_be_asked: bool,
    /// Peers can tell this failure from a firewall or a bad token without a heartbeat request: a host
    /// that fell silent to three witnesses in a majority, or a kubelet that is seen to hang or be dead.
    pub fails_visibly: bool,
    /// It had the hold annotation at some time.
    pub on_hold: bool,
    /// Leases are slow, and `doctor` says that this node must keep its Lease.
    pub must_keep_lease: bool,
    /// Its Ready condition is Unknown now, whoever set it.
    pub is_unknown: bool,
    /// Its kubelet echoed a heartbeat request. An echo from before the node lost its peers may be left out.
    pub echoed: bool,
}

/// What was true of heartbeat requests through a Node's status. The default is that none is made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeRequests {
    /// They were on and accepted, and the kubelet's TLS answers did not stand in for them.
    pub are_accepted: bool,
    /// A working kubelet would have answered within its default status loop.
    pub can_echo: bool,
    /// A missing answer was evidence all the time: another kubelet could answer a control request.
    pub silence_counts: bool,
}

/// The state of a kubelet's process, and what its agent shows of the host meanwhile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kubelet {
    /// It ran at some time, whether or not it reached the API server.
    #[default]
    Runs,
    /// It was dead or hung. Its agent answered, and reached the API server.
    Down,
    /// It was dead or hung. Its agent answered, but did not reach the API server.
    DownWithoutApi,
    /// It was dead or hung, and its agent did not answer.
    DownWithAgent,
}

impl Node {
    /// A node with an agent on which nothing is wrong.
    pub const HEALTHY: Self = Self {
        exists: true,
        has_agent_pod: true,
        can_renew: Held::Always,
        answers: Held::Always,
        has_peers: true,
        can_echo: true,
        can_be_asked: true,
        fails_visibly: false,
        on_hold: false,
        must_keep_lease: false,
        is_unknown: false,
        echoed: false,
    };

    pub(crate) fn has_proof(&self) -> bool {
        self.can_renew == Held::Always
            && (self.can_echo || (self.has_peers && !self.must_keep_lease))
    }

    /// Whether the node counts towards a shared cause: nothing proves its life, and either its host
    /// answers or it cannot be asked by either route.
    pub(crate) fn may_share_a_cause(&self, through_node: NodeRequests) -> bool {
        self.exists
            && !self.is_unknown
            && !self.has_proof()
            && (self.answers != Held::Never || !(self.can_be_asked || through_node.silence_counts))
    }
}
