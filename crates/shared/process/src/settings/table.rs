//! The table of settings.

mod optional;

use clap::{Arg, ArgAction};

pub(super) use self::optional::{of_cleaner, of_probe};

/// Which role a setting is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum For {
    /// Agents and aggregators.
    Both,
    /// Agents only.
    Agent,
    /// Aggregators only.
    Aggregator,
    /// Fencers only.
    Fencer,
    /// The client commands, such as `status` and `doctor`.
    Client,
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setting {
    /// The flag without `--`, and the key in the file.
    pub(super) key: &'static str,
    /// The commands that have it.
    role: For,
    /// The placeholder for its value in `--help`.
    value: &'static str,
    /// The default value; `None` if the setting is required or may be absent.
    pub(super) default: Option<&'static str>,
    help: &'static str,
}

/// Every setting, in the order of `--help`.
pub(super) const SETTINGS: &[Setting] = &[
    Setting {
        key: "cluster-id",
        role: For::Both,
        value: "ID",
        default: None,
        help: "Cluster ID, used as the trust domain of the mesh certificates [required]",
    },
    Setting {
        key: "name",
        role: For::Both,
        value: "NAME",
        default: None,
        help: "Name of this member, normally the node name; must match its certificate [required]",
    },
    Setting {
        key: "zone",
        role: For::Both,
        value: "ZONE",
        default: Some(""),
        help: "Zone this member runs in, if known",
    },
    Setting {
        key: "mesh-bind",
        role: For::Both,
        value: "ADDR,…",
        default: None,
        help: "UDP listen addresses for the mesh, one per IP family [default: port 10270 for agents, 10271 for aggregators, on every advertised address]",
    },
    Setting {
        key: "advertise",
        role: For::Both,
        value: "IP,…",
        default: None,
        help: "IP addresses at which other members reach this host, in order of preference; one that cannot be bound is skipped [required]",
    },
    Setting {
        key: "seeds",
        role: For::Both,
        value: "HOST:PORT,…",
        default: Some(""),
        help: "Addresses or DNS names of members to join through; names are resolved again periodically",
    },
    Setting {
        key: "state-dir",
        role: For::Both,
        value: "DIR",
        default: Some(""),
        help: "Directory that keeps the generation and the last known peers across restarts; empty keeps no state",
    },
    Setting {
        key: "cert-file",
        role: For::Both,
        value: "FILE",
        default: None,
        help: "Certificate chain of this member (PEM), if issued and renewed externally; without it the member enrols",
    },
    Setting {
        key: "key-file",
        role: For::Both,
        value: "FILE",
        default: None,
        help: "Private key for cert-file (PEM)",
    },
    Setting {
        key: "ca-file",
        role: For::Both,
        value: "FILE",
        default: None,
        help: "CA bundle of the mesh (PEM), with several certificates during a rotation; an aggregator that enrols reads ca-secret instead",
    },
    Setting {
        key: "admin-bind",
        role: For::Both,
        value: "ADDR",
        default: None,
        help: "TCP listen address for /livez, /readyz and /metrics [default: port 10272 for agents, 10273 for aggregators, on every address]",
    },
    Setting {
        key: "mesh-port",
        role: For::Both,
        value: "PORT",
        default: None,
        help: "Replaces the default port of mesh-bind and keeps its default addresses",
    },
    Setting {
        key: "admin-port",
        role: For::Both,
        value: "PORT",
        default: None,
        help: "Replaces the default port of admin-bind and keeps its default address",
    },
    Setting {
        key: "log-format",
        role: For::Both,
        value: "FORMAT",
        default: Some("text"),
        help: "Log format: text or json",
    },
    Setting {
        key: "log-level",
        role: For::Both,
        value: "LEVEL",
        default: Some("info"),
        help: "Log level: error, warn, info, debug, trace, or a filter by target",
    },
    Setting {
        key: "pod-network",
        role: For::Both,
        value: "BOOL",
        default: Some("false"),
        help: "Serve the pod-network probes: agents relay their reports, and the leader evaluates them",
    },
    Setting {
        key: "pod-network-port",
        role: For::Both,
        value: "PORT",
        default: Some("10275"),
        help: "First of the two consecutive UDP ports for pod-network monitoring",
    },
    Setting {
        key: "token-file",
        role: For::Agent,
        value: "FILE",
        default: None,
        help: "ServiceAccount token (audience swimlet-enrolment) that the agent uses to request its certificate",
    },
    Setting {
        key: "proof-token-file",
        role: For::Agent,
        value: "FILE",
        default: None,
        help: "ServiceAccount token (the API server's audience, no permissions) that the agent sends to its own kubelet while node Leases are slow or off; without it, the node must keep its default Lease",
    },
    Setting {
        key: "seeds-file",
        role: For::Agent,
        value: "FILE",
        default: None,
        help: "File with the aggregators' addresses, one IP:PORT per line, to join through without DNS; it is read again periodically",
    },
    Setting {
        key: "kubelet-port",
        role: For::Agent,
        value: "PORT",
        default: Some("10250"),
        help: "Port of this node's kubelet",
    },
    Setting {
        key: "kubelet-healthz",
        role: For::Agent,
        value: "ADDR",
        default: Some("127.0.0.1:10248"),
        help: "Address of the kubelet's plain HTTP /healthz endpoint",
    },
    Setting {
        key: "api-server",
        role: For::Agent,
        value: "HOST:PORT",
        default: Some(""),
        help: "API server address for a TCP connectivity check, which uses no credentials; empty disables the check",
    },
    Setting {
        key: "seeds-configmap",
        role: For::Aggregator,
        value: "NAME",
        default: None,
        help: "ConfigMap in lease-namespace in which aggregators publish their pods' addresses for seeds-file; they also join through these",
    },
    Setting {
        key: "ca-secret",
        role: For::Aggregator,
        value: "NAME",
        default: Some("swimlet-ca"),
        help: "Secret in lease-namespace that stores the CA for member certificates; the ConfigMap of the same name publishes the CA certificate",
    },
    Setting {
        key: "node-name",
        role: For::Aggregator,
        value: "NAME",
        default: None,
        help: "Node this aggregator runs on, so that it and that node's agent count as one host",
    },
    Setting {
        key: "mode",
        role: For::Aggregator,
        value: "MODE",
        default: Some("observe"),
        help: "observe: only report which nodes would be marked; enforce: mark nodes and their pods",
    },
    Setting {
        key: "mode-configmap",
        role: For::Aggregator,
        value: "NAME",
        default: None,
        help: "ConfigMap in lease-namespace; an aggregator that started in enforce mode only observes while its key mode has any other value",
    },
    Setting {
        key: "profile",
        role: For::Aggregator,
        value: "PROFILE",
        default: Some("default"),
        help: "How long a node must be unreachable before anything is marked: default (1 s; at least 4 s for the Node), fast (1 s), cautious (15 s)",
    },
    Setting {
        key: "node-mark-delay",
        role: For::Aggregator,
        value: "DURATION",
        default: Some("40s"),
        help: "How long after a failure began all pods and then the Node are marked; at most 5m. Its replicas do not wait for that. With less than 40s, a brief outage can evict pods",
    },
    Setting {
        key: "wait-for-node-selectors",
        role: For::Aggregator,
        value: "SELECTOR;…",
        default: Some(
            "cnpg.io/podRole=instance; k8s.enterprisedb.io/podRole=instance; k8s.mariadb.com/role=primary; replicationRole=primary; app.kubernetes.io/name=dragonfly,role=master",
        ),
        help: "Label selectors, separated by semicolons, of the pods whose readiness starts a failover. They stay Ready until their Node is marked, and give it a node mark delay of at least 40s; empty selects none",
    },
    Setting {
        key: "heartbeat-requests",
        role: For::Aggregator,
        value: "WHEN",
        default: Some("always"),
        help: "When to ask a suspected node's kubelet for a heartbeat, by patching its agent pod: always, auto (only in enforce mode), never",
    },
    Setting {
        key: "node-requests",
        role: For::Aggregator,
        value: "BOOL",
        default: Some("true"),
        help: "If no Lease shows a kubelet alive and the agent pod cannot carry a heartbeat request, send it through the Node's status",
    },
    Setting {
        key: "mark-endpoints",
        role: For::Aggregator,
        value: "BOOL",
        default: Some("true"),
        help: "Take a failed control-plane node's marked pods out of their EndpointSlices, unless the controller manager does",
    },
    Setting {
        key: "restore-pods",
        role: For::Aggregator,
        value: "BOOL",
        default: Some("true"),
        help: "Set the replicas that swimlet marked back to Ready if their host returns before its Node is marked",
    },
    Setting {
        key: "mark-hung-hosts",
        role: For::Aggregator,
        value: "BOOL",
        default: Some("true"),
        help: "Take a host's replicas out of their Services once its agent and its kubelet have hung for 5 s",
    },
    Setting {
        key: "kubeconfig",
        role: For::Aggregator,
        value: "FILE",
        default: Some(""),
        help: "Path to a kubeconfig; empty uses the pod's ServiceAccount",
    },
    Setting {
        key: "liveness-source",
        role: For::Aggregator,
        value: "SOURCE",
        default: Some("auto"),
        help: "external declares that the controller managers leave node failure detection to swimlet (KEP-6371); auto relies on their flags and metrics",
    },
    Setting {
        key: "controller-metrics",
        role: For::Aggregator,
        value: "URL,…",
        default: Some(""),
        help: "URLs of all kube-controller-manager instances, as https://HOST:10257; their metrics show whether they monitor node heartbeats (KEP-6371)",
    },
    Setting {
        key: "lease-namespace",
        role: For::Aggregator,
        value: "NAMESPACE",
        default: Some("swimlet-system"),
        help: "Namespace of the leader election Lease",
    },
    Setting {
        key: "lease-name",
        role: For::Aggregator,
        value: "NAME",
        default: Some("swimlet-aggregator"),
        help: "Name of the leader election Lease",
    },
    Setting {
        key: "connection-cleaner",
        role: For::Aggregator,
        value: "BOOL",
        default: Some("false"),
        help: "Send dead nodes' pod addresses and host ports to the connection cleaners",
    },
    Setting {
        key: "cleaner-port",
        role: For::Aggregator,
        value: "PORT",
        default: Some("10277"),
        help: "UDP port on which aggregators serve the connection cleaners",
    },
    Setting {
        key: "admin-bind",
        role: For::Fencer,
        value: "ADDR",
        default: Some("0.0.0.0:10274"),
        help: "TCP listen address for /livez, /readyz and /metrics",
    },
    Setting {
        key: "log-format",
        role: For::Fencer,
        value: "FORMAT",
        default: Some("text"),
        help: "Log format: text or json",
    },
    Setting {
        key: "log-level",
        role: For::Fencer,
        value: "LEVEL",
        default: Some("info"),
        help: "Log level: error, warn, info, debug, trace, or a filter by target",
    },
    Setting {
        key: "node-name",
        role: For::Fencer,
        value: "NAME",
        default: None,
        help: "Node this fencer runs on, so that the other fencer takes over early if that node fails",
    },
    Setting {
        key: "kubeconfig",
        role: For::Fencer,
        value: "FILE",
        default: Some(""),
        help: "Path to a kubeconfig; empty uses the pod's ServiceAccount",
    },
    Setting {
        key: "lease-namespace",
        role: For::Fencer,
        value: "NAMESPACE",
        default: Some("swimlet-system"),
        help: "Namespace of the aggregators, the leader election Leases and the Secrets of fence devices",
    },
    Setting {
        key: "lease-name",
        role: For::Fencer,
        value: "NAME",
        default: Some("swimlet-aggregator"),
        help: "Name of the aggregators' Lease, used to find their leader",
    },
    Setting {
        key: "token-file",
        role: For::Fencer,
        value: "FILE",
        default: Some("/var/run/secrets/swimlet/token"),
        help: "ServiceAccount token (audience swimlet) that the fencer sends to the leading aggregator",
    },
    Setting {
        key: "fence-agents",
        role: For::Fencer,
        value: "FILE,…",
        default: Some(""),
        help: "Absolute paths of the fence agents that a policy may run",
    },
    Setting {
        key: "kubeconfig",
        role: For::Client,
        value: "FILE",
        default: Some(""),
        help: "Path to a kubeconfig; empty uses the same one as kubectl (KUBECONFIG, ~/.kube/config)",
    },
    Setting {
        key: "context",
        role: For::Client,
        value: "NAME",
        default: Some(""),
        help: "Kubeconfig context to use; empty uses the current context",
    },
    Setting {
        key: "as",
        role: For::Client,
        value: "USER",
        default: Some(""),
        help: "User or ServiceAccount (system:serviceaccount:NAMESPACE:NAME) to impersonate",
    },
    Setting {
        key: "as-group",
        role: For::Client,
        value: "GROUP",
        default: Some(""),
        help: "Group to impersonate along with the user; repeat the flag for several groups",
    },
    Setting {
        key: "namespace",
        role: For::Client,
        value: "NAMESPACE",
        default: Some("swimlet-system"),
        help: "Namespace that swimlet runs in",
    },
    Setting {
        key: "lease",
        role: For::Client,
        value: "NAME",
        default: Some("swimlet-aggregator"),
        help: "Name of the leader election Lease, used to find the leader",
    },
    Setting {
        key: "output",
        role: For::Client,
        value: "FORMAT",
        default: Some("text"),
        help: "Output format: text or json",
    },
];

/// Returns the settings of a role.
pub(super) fn of_role(role: For) -> Vec<&'static Setting> {
    SETTINGS.iter().filter(|it| it.is_for(role)).collect()
}

impl Setting {
    /// The environment variable that sets it.
    pub(super) fn env(&self) -> String {
        format!("SWIMLET_{}", self.key.to_uppercase().replace('-', "_"))
    }

    /// Whether `role` has it.
    pub(super) fn is_for(&self, role: For) -> bool {
        self.role == role
            || (self.role == For::Both && matches!(role, For::Agent | For::Aggregator))
    }

    /// Whether its flag may be repeated. Its values may contain commas, as LDAP group names and label
    /// selectors do, so its text has one value per line.
    pub(super) fn repeats(&self) -> bool {
        matches!(self.key, "as-group" | "wait-for-node-selectors")
    }

    /// Its one-letter flag: the client commands have the same ones as kubectl.
    fn short(&self) -> Option<char> {
        match (self.role, self.key) {
            (For::Client, "namespace") => Some('n'),
            (For::Client, "output") => Some('o'),
            _ => None,
        }
    }
}

/// The command-line arguments of a role: its settings, and `--config`.
pub fn arguments(role: For) -> Vec<Arg> {
    arguments_of(of_role(role))
}

/// The command-line arguments of a network probe.
pub fn probe_arguments() -> Vec<Arg> {
    arguments_of(of_probe())
}

/// The command-line arguments of a connection cleaner.
pub fn cleaner_arguments() -> Vec<Arg> {
    arguments_of(of_cleaner())
}

fn arguments_of(settings: Vec<&Setting>) -> Vec<Arg> {
    let config = Arg::new("config")
        .long("config")
        .value_name("FILE")
        .action(ArgAction::Set)
        .help("YAML settings file whose keys are the flag names [env: SWIMLET_CONFIG]");
    let setting = |setting: &Setting| {
        let help = match setting.default {
            Some(default) if !default.is_empty() => {
                format!("{} [default: {default}]", setting.help)
            }
            _ => setting.help.to_owned(),
        };
        Arg::new(setting.key)
            .long(setting.key)
            .short(setting.short())
            .value_name(setting.value)
            .action(if setting.repeats() {
                ArgAction::Append
            } else {
                ArgAction::Set
            })
            .allow_hyphen_values(false)
            .help(format!("{help} [env: {}]", setting.env()))
    };
    let settings = settings.into_iter().map(setting);
    std::iter::once(config).chain(settings).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_page_has_every_setting() {
        let page = include_str!("../../../../../docs/reference/configuration.md");
        for setting in SETTINGS.iter().chain(of_probe()).chain(of_cleaner()) {
            let row = format!("| `{}` | `{}` |", setting.key, setting.value);
            // Two roles may have a setting of one name, each with its own meaning.
            let mut rows = page.lines().filter(|line| line.starts_with(&row));
            let help = setting.help.split(" [").next().unwrap();
            assert!(
                rows.any(|row| row.contains(help)),
                "{}: {help}",
                setting.key
            );
        }
    }
}
