//! An aggregator's settings.

use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use axum::http::Uri;
use swimlet_judge::Profile;
use swimlet_kube_io::{HeartbeatRequests, Mode, PodSelectors};
use swimlet_protocol::NodeName;

use swimlet_member::{CertificateFiles, MemberConfig};
use swimlet_netprobe::Ports;
use swimlet_process::{Layers, NodeMarkDelay, SettingErrors};

/// An aggregator's settings, parsed.
#[derive(Clone, Debug)]
pub struct AggregatorConfig {
    /// The settings that all members have.
    pub member: MemberConfig,
    pub(crate) certificate: AggregatorCertificate,
    /// The ConfigMap in which it publishes the aggregators' addresses.
    pub(crate) seeds_config_map: Option<NodeName>,
    /// The node it runs on.
    pub(crate) host: Option<NodeName>,
    pub(crate) mode: Mode,
    /// The ConfigMap that can lower `mode` at run time.
    pub(crate) mode_config_map: Option<NodeName>,
    pub(crate) profile: Profile,
    pub(crate) node_mark_delay: Duration,
    pub(crate) pod_selectors: PodSelectors,
    pub(crate) heartbeat_requests: HeartbeatRequests,
    pub(crate) asks_through_nodes: bool,
    pub(crate) marks_endpoints: bool,
    pub(crate) restores_pods: bool,
    pub(crate) marks_hung_hosts: bool,
    /// `None` for the pod's own ServiceAccount.
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) controllers: Vec<Uri>,
    /// Whether the operator says that the controller managers leave detection to swimlet.
    pub(crate) is_declared_external: bool,
    pub(crate) lease_namespace: String,
    pub(crate) lease_name: String,
    /// Set if it evaluates the reports of network probes.
    pub(crate) pod_network: Option<Ports>,
    /// Set if it serves connection cleaners.
    pub(crate) cleaner_port: Option<NonZeroU16>,
}

/// The source of an aggregator's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AggregatorCertificate {
    Files(CertificateFiles),
    /// It signs its own certificate, and the agents', with the CA stored in the cluster.
    Authority {
        /// The name of both the Secret and the ConfigMap.
        secret: String,
        /// The directory that stores the certificate.
        state_dir: PathBuf,
    },
}

impl AggregatorCertificate {
    fn parse(layers: &Layers, errors: &mut SettingErrors) -> Option<Self> {
        if CertificateFiles::are_set(layers) {
            return CertificateFiles::parse(layers, errors).map(Self::Files);
        }
        if layers.is_set("ca-file") {
            let error = "ca-file requires cert-file and key-file; without them the CA is read from \
                         ca-secret";
            errors.add(error.into());
        }
        let secret = layers.required::<NodeName>("ca-secret", errors);
        let state_dir = layers.required("state-dir", errors);
        Some(Self::Authority {
            secret: secret?.to_string(),
            state_dir: state_dir?,
        })
    }
}

impl AggregatorConfig {
    /// Parses every setting of an aggregator, or returns all errors.
    pub fn parse(layers: &Layers, mut errors: SettingErrors) -> Result<Self, SettingErrors> {
        let member = MemberConfig::parse(layers, &mut errors);
        let certificate = AggregatorCertificate::parse(layers, &mut errors);
        let seeds_config_map = layers.optional("seeds-configmap", &mut errors);
        let host = layers.optional("node-name", &mut errors);
        let mode = layers.required("mode", &mut errors);
        let mode_config_map = layers.optional("mode-configmap", &mut errors);
        let profile = layers.required("profile", &mut errors);
        let delay = layers.required::<NodeMarkDelay>("node-mark-delay", &mut errors);
        let pod_selectors = layers.optional("wait-for-node-selectors", &mut errors);
        let heartbeat_requests = layers.required("heartbeat-requests", &mut errors);
        let asks_through_nodes = layers.required("node-requests", &mut errors) == Some(true);
        let marks_endpoints = layers.required("mark-endpoints", &mut errors) == Some(true);
        let restores_pods = layers.required("restore-pods", &mut errors) == Some(true);
        let marks_hung_hosts = layers.required("mark-hung-hosts", &mut errors) == Some(true);
        let kubeconfig = layers.optional("kubeconfig", &mut errors);
        let controllers = controllers(layers, &mut errors);
        let is_declared_external = is_declared_external(layers, &mut errors);
        let lease_namespace = layers.required::<NodeName>("lease-namespace", &mut errors);
        let lease_name = layers.required::<NodeName>("lease-name", &mut errors);
        let pod_network = Ports::if_enabled(layers, &mut errors);
        let has_cleaners = layers.required("connection-cleaner", &mut errors) == Some(true);
        let cleaner_port = layers.required("cleaner-port", &mut errors);
        for (key, is_on) in [
            ("pod-network", pod_network.is_some()),
            ("connection-cleaner", has_cleaners),
        ] {
            if is_on && CertificateFiles::are_set(layers) {
                errors.add(format!(
                    "{key} requires the built-in CA, and cannot be used with cert-file"
                ));
            }
        }
        // A required setting is `None` only after an error.
        let config = || {
            Some(Self {
                member: member?,
                certificate: certificate?,
                seeds_config_map,
                host,
                mode: mode?,
                mode_config_map,
                profile: profile?,
                node_mark_delay: delay?.0,
                pod_selectors: pod_selectors.unwrap_or_default(),
                heartbeat_requests: heartbeat_requests?,
                asks_through_nodes,
                marks_endpoints,
                restores_pods,
                marks_hung_hosts,
                kubeconfig,
                controllers,
                is_declared_external,
                pod_network,
                cleaner_port: cleaner_port.filter(|_| has_cleaners),
                lease_namespace: lease_namespace?.to_string(),
                lease_name: lease_name?.to_string(),
            })
        };
        config().filter(|_| errors.is_empty()).ok_or(errors)
    }
}

fn is_declared_external(layers: &Layers, errors: &mut SettingErrors) -> bool {
    let key = "liveness-source";
    match layers.required::<String>(key, errors).as_deref() {
        Some("external") => return true,
        Some("auto") | None => {}
        Some(other) => errors.add(format!("{key} = {other:?}: expected auto or external")),
    }
    false
}

/// More controller managers than any control plane has.
const CONTROLLERS_MAX: usize = 16;

fn controllers(layers: &Layers, errors: &mut SettingErrors) -> Vec<Uri> {
    let key = "controller-metrics";
    let urls = layers.list::<Uri>(key, errors);
    for url in &urls {
        let is_server = matches!(url.scheme_str(), Some("https" | "http"));
        if !is_server || url.path() != "/" || url.query().is_some() {
            errors.add(format!("{key} = {url}: expected https://HOST:PORT"));
        }
    }
    if urls.len() > CONTROLLERS_MAX {
        errors.add(format!(
            "{key} has {} entries; the limit is {CONTROLLERS_MAX}",
            urls.len()
        ));
    }
    urls
}

#[cfg(test)]
mod tests {
    use swimlet_process::SettingsFor;

    use super::*;

    fn parse(more: &str) -> Result<AggregatorConfig, String> {
        let file = format!("{{cluster-id: prod, name: node-1, advertise: 10.0.0.1, {more}}}");
        let mut errors = SettingErrors::default();
        let layers = Layers::of_file(SettingsFor::Aggregator, &file, &mut errors);
        AggregatorConfig::parse(&layers, errors).map_err(|errors| errors.to_string())
    }

    #[test]
    fn mode_defaults_to_observe_and_invalid_values_are_rejected() {
        let config = parse("state-dir: s").unwrap();
        assert_eq!(config.mode, Mode::Observe);
        assert_eq!(config.member.bind[0].port(), 10_271);
        let text = parse("state-dir: s, mode: yolo, profile: slow").unwrap_err();
        assert!(
            text.contains("observe or enforce") && text.contains("cautious"),
            "{text}"
        );
    }

    #[test]
    fn a_list_of_selectors_replaces_the_shipped_ones() {
        let default = parse("state-dir: s").unwrap().pod_selectors;
        assert_eq!(default, PodSelectors::shipped());
        let selectors = |list| parse(&format!("state-dir: s, wait-for-node-selectors: {list}"));
        for (list, expected) in [("['a=1,b=2', c]", "a=1,b=2; c"), ("[]", ""), ("''", "")] {
            let found = selectors(list).unwrap().pod_selectors;
            assert_eq!(found, expected.parse().unwrap());
        }
        let error = selectors("['app: db']").unwrap_err();
        assert!(error.contains("not a label requirement"), "{error}");
    }

    #[test]
    fn the_node_mark_delay_is_a_bounded_duration() {
        let default = parse("state-dir: s").unwrap().node_mark_delay;
        assert_eq!(default, swimlet_judge::DEFAULT_NODE_MARK_DELAY);
        let delay = |text| parse(&format!("state-dir: s, node-mark-delay: '{text}'"));
        for (text, seconds) in [("0", 0), ("40s", 40), ("1m30s", 90), ("5m", 300)] {
            assert_eq!(delay(text).unwrap().node_mark_delay.as_secs(), seconds);
        }
        for text in ["40", "-1s", "301s", "soon"] {
            let error = delay(text).unwrap_err();
            assert!(error.contains("from 0s to 5m"), "{error}");
        }
    }

    #[test]
    fn incomplete_or_mixed_certificate_settings_are_rejected() {
        let own = AggregatorCertificate::Authority {
            secret: "swimlet-ca".to_owned(),
            state_dir: "s".into(),
        };
        assert_eq!(parse("state-dir: s").unwrap().certificate, own);
        for (settings, error) in [
            ("key-file: k", "cert-file is required"),
            ("state-dir: s, ca-file: ca", "ca-file requires"),
            ("", "state-dir is required"),
            (
                "pod-network: true, cert-file: c",
                "requires the built-in CA",
            ),
        ] {
            let text = parse(settings).unwrap_err();
            assert!(text.contains(error), "{error:?} is missing in:\n{text}");
        }
    }
}
