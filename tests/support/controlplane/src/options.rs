//! The configuration of a test cluster.

use std::time::Duration;

use crate::node::NodeSpec;

/// Where a control plane runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode {
    /// On the machine itself, under a loopback address of its own. Needs no
    /// privilege; has no nodes but those that a test makes as objects.
    Machine,
    /// A whole cluster, each node in namespaces of its own. Needs root.
    Namespaces,
}

/// What the load balancer does with the connections to an API server that has died.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadConnections {
    /// It closes them when its health check has failed three times, after about 6 s.
    Closed,
    /// It leaves them open, as many do. Each client has to notice the silence itself.
    LeftOpen,
}

/// What a control plane is to be like; the defaults are those of Kubernetes.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where it runs.
    pub network: NetworkMode,
    /// The nodes that run etcd and the control plane behind a load balancer: one or three. With
    /// none, it runs on a host that is not a node, as in a managed cluster.
    pub control_plane_nodes: Vec<NodeSpec>,
    /// Whether kubeadm sets up the cluster: see [`Options::kubeadm`].
    pub kubeadm: bool,
    /// How that load balancer treats a dead API server. It does not check a single one.
    pub dead_connections: DeadConnections,
    /// Whether hosts, pods and Services have IPv6 addresses too. IPv4 stays the primary family.
    pub dual_stack: bool,
    /// The controllers to run, as `--controllers` names them. None: no
    /// controller manager at all.
    pub controllers: Vec<String>,
    /// How long a node may be silent before the controller manager writes
    /// `Ready=Unknown` itself. 50 s.
    pub node_monitor_grace_period: Duration,
    /// The same for a node that has never been heard of. 60 s.
    pub node_startup_grace_period: Duration,
    /// Whether the audit log has the bodies of what the product writes. They
    /// are a good part of what a Lease's renewal costs the API server.
    pub audit_bodies: bool,
    /// The admission plugins beyond the defaults. Most clusters have only `NodeRestriction`; AKS also
    /// has `PodTolerationRestriction`.
    pub admission_plugins: &'static str,
    /// Further flags of the API server.
    pub api_server_flags: Vec<String>,
    /// Further flags of the controller manager.
    pub controller_manager_flags: Vec<String>,
    /// Whether the controller managers serve `/metrics` on port 10257, with a certificate from the
    /// cluster's CA.
    pub controller_metrics: bool,
}

impl Options {
    /// An API server alone, on the machine itself.
    #[must_use]
    pub fn machine() -> Self {
        Self {
            network: NetworkMode::Machine,
            control_plane_nodes: Vec::new(),
            kubeadm: false,
            dead_connections: DeadConnections::Closed,
            dual_stack: false,
            controllers: Vec::new(),
            node_monitor_grace_period: Duration::from_secs(50),
            node_startup_grace_period: Duration::from_mins(1),
            audit_bodies: true,
            admission_plugins: "NodeRestriction,PodTolerationRestriction",
            api_server_flags: Vec::new(),
            controller_manager_flags: Vec::new(),
            controller_metrics: false,
        }
    }

    /// A whole cluster: every controller, the scheduler, and DNS on the first two nodes.
    #[must_use]
    pub fn namespaces() -> Self {
        Self {
            network: NetworkMode::Namespaces,
            controllers: vec![String::from("*")],
            ..Self::machine()
        }
    }

    /// A cluster from `kubeadm init` and `kubeadm join`. It needs one control-plane node.
    ///
    /// kubeadm configures the components, so their options do not apply, and a [`NodeSpec`] gives only
    /// a name. The control plane runs in static pods, for which there are no process handles.
    #[must_use]
    pub fn kubeadm() -> Self {
        Self {
            kubeadm: true,
            ..Self::namespaces()
        }
    }

    /// The same with the controllers that look after nodes and endpoints.
    #[must_use]
    pub fn node_controllers(mut self) -> Self {
        self.controllers = [
            "node-lifecycle-controller",
            "taint-eviction-controller",
            "endpointslice-controller",
        ]
        .map(String::from)
        .to_vec();
        self
    }

    /// The same with other grace periods, as the relaxed regime has them.
    #[must_use]
    pub fn grace_periods(mut self, monitor: Duration, startup: Duration) -> Self {
        self.node_monitor_grace_period = monitor;
        self.node_startup_grace_period = startup;
        self
    }
}
