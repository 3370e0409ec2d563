//! An aggregator's settings.

use std::path::PathBuf;

use axum::http::Uri;
use swimlet_cluster::{HeartbeatRequests, Mode};
use swimlet_protocol::NodeName;
use swimlet_verdict::Profile;

use super::certificate::AggregatorCertificate;
use super::layers::{Faults, Layers};
use super::member::MemberConfig;

/// An aggregator's settings, parsed.
#[derive(Clone, Debug)]
pub(crate) struct AggregatorConfig {
    pub(crate) member: MemberConfig,
    pub(crate) certificate: AggregatorCertificate,
    /// The node it runs on.
    pub(crate) host: Option<NodeName>,
    pub(crate) mode: Mode,
    pub(crate) profile: Profile,
    pub(crate) heartbeat_requests: HeartbeatRequests,
    /// `None` for the pod's own ServiceAccount.
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) controllers: Vec<Uri>,
    pub(crate) lease_namespace: String,
    pub(crate) lease_name: String,
}

impl AggregatorConfig {
    /// Parses every setting of an aggregator, or says everything that is wrong.
    pub(crate) fn parse(layers: &Layers, mut faults: Faults) -> Result<Self, Faults> {
        let member = MemberConfig::parse(layers, &mut faults);
        let certificate = AggregatorCertificate::parse(layers, &mut faults);
        let host = layers.optional("node-name", &mut faults);
        let mode = layers.required("mode", &mut faults);
        let profile = layers.required("profile", &mut faults);
        let heartbeat_requests = layers.required("heartbeat-requests", &mut faults);
        let kubeconfig = layers.optional("kubeconfig", &mut faults);
        let controllers = controllers(layers, &mut faults);
        let lease_namespace = layers.required::<NodeName>("lease-namespace", &mut faults);
        let lease_name = layers.required::<NodeName>("lease-name", &mut faults);
        match (
            member,
            certificate,
            mode,
            profile,
            heartbeat_requests,
            lease_namespace,
            lease_name,
        ) {
            (
                Some(member),
                Some(certificate),
                Some(mode),
                Some(profile),
                Some(heartbeat_requests),
                Some(namespace),
                Some(name),
            ) if faults.is_empty() => Ok(Self {
                member,
                certificate,
                host,
                mode,
                profile,
                heartbeat_requests,
                kubeconfig,
                controllers,
                lease_namespace: namespace.to_string(),
                lease_name: name.to_string(),
            }),
            _ => Err(faults),
        }
    }
}

/// More controller managers than any control plane has.
const CONTROLLERS_MAX: usize = 16;

fn controllers(layers: &Layers, faults: &mut Faults) -> Vec<Uri> {
    let key = "controller-metrics";
    let urls = layers.list::<Uri>(key, faults);
    for url in &urls {
        let is_server = matches!(url.scheme_str(), Some("https" | "http"));
        if !is_server || url.path() != "/" || url.query().is_some() {
            faults.add(format!("{key} = {url}: expected https://HOST:PORT"));
        }
    }
    if urls.len() > CONTROLLERS_MAX {
        faults.add(format!(
            "{key} has {} entries; the limit is {CONTROLLERS_MAX}",
            urls.len()
        ));
    }
    urls
}
