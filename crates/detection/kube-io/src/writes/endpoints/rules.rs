//! Which endpoints may be marked, and the patch that does it. No I/O.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::objects::service::{Conditions, Service, Slice};

/// Selects the slices that the EndpointSlice controller would restore. The slice of the `kubernetes`
/// Service has no such label.
pub(super) const MANAGED_BY_THE_CONTROLLER: &str =
    "endpointslice.kubernetes.io/managed-by=endpointslice-controller.k8s.io";

/// What to do with one slice.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// No marked pod receives traffic through it.
    Nothing,
    /// Its marked pods stay, because some clients would have no endpoint on a working node.
    KeepLast,
    /// Send this JSON patch, which marks so many endpoints.
    Mark { patch: Value, endpoints: usize },
}

impl Service {
    /// Returns whether its endpoints may be marked.
    pub(super) fn allows_marking(&self) -> bool {
        let spec = &self.spec;
        // A node's endpoints are then the only ones for the traffic that arrives there.
        let is_local = self.is_node_local() || spec.external_traffic_policy == "Local";
        self.follows_readiness() && !is_local
    }
}

impl Slice {
    /// Yields the index and the pod's UID of each endpoint that is ready or serving.
    pub(super) fn in_use(&self) -> impl Iterator<Item = (usize, &str)> {
        let endpoints = self.endpoints.iter().flatten().enumerate();
        endpoints.filter_map(|(index, endpoint)| {
            let Conditions { ready, serving } = endpoint.conditions;
            let is_used = ready != Some(false) || serving != Some(false);
            is_used.then_some((index, endpoint.target_ref.uid.as_str()))
        })
    }

    /// Decides about this slice, which is one of the Service's `slices`. `marked_pods` has UIDs.
    /// `is_up` is false for the name of every failed Node, including that of these pods.
    pub(super) fn decide(
        &self,
        slices: &[Self],
        marked_pods: &BTreeSet<&str>,
        is_up: impl Fn(&str) -> bool,
    ) -> Action {
        let marked = self.in_use().filter(|(_, uid)| marked_pods.contains(uid));
        let indexes: Vec<usize> = marked.map(|(index, _)| index).collect();
        if indexes.is_empty() {
            return Action::Nothing;
        }
        // Proxies choose among the endpoints of one address family and one port name. An endpoint on
        // another failed node does not count: it is ready only because no controller runs.
        let remaining: Vec<&Self> = slices
            .iter()
            .filter(|slice| slice.address_type == self.address_type)
            .filter(|slice| slice.ready_nodes().any(&is_up))
            .collect();
        let is_served = |port: &str| {
            let mut served = remaining.iter().flat_map(|slice| slice.port_names());
            served.any(|name| name == port)
        };
        if remaining.is_empty() || !self.port_names().all(is_served) {
            return Action::KeepLast;
        }
        Action::Mark {
            patch: self.patch(&indexes),
            endpoints: indexes.len(),
        }
    }

    /// Drops the endpoints of a slice that will not be patched, but for one that can take the traffic. So a large
    /// Service takes little memory.
    pub(super) fn keep_one_ready(&mut self, is_up: impl Fn(&str) -> bool) {
        let mut endpoints = self.endpoints.take().into_iter().flatten();
        let kept = endpoints.find(|it| it.conditions.ready != Some(false) && is_up(&it.node_name));
        self.endpoints = kept.map(|endpoint| vec![endpoint]);
    }

    fn ready_nodes(&self) -> impl Iterator<Item = &str> {
        let endpoints = self.endpoints.iter().flatten();
        let ready = endpoints.filter(|endpoint| endpoint.conditions.ready != Some(false));
        ready.map(|endpoint| endpoint.node_name.as_str())
    }

    /// A JSON patch, because any other kind replaces the whole list and would drop unknown fields.
    /// Setting the resourceVersion makes it a precondition, which also protects the indexes.
    fn patch(&self, indexes: &[usize]) -> Value {
        let set = |path: String, value: Value| json!({"op": "add", "path": path, "value": value});
        let version = json!(self.metadata.resource_version);
        let mut operations = vec![set("/metadata/resourceVersion".to_owned(), version)];
        for index in indexes {
            for condition in ["ready", "serving"] {
                let path = format!("/endpoints/{index}/conditions/{condition}");
                operations.push(set(path, json!(false)));
            }
        }
        Value::Array(operations)
    }
}

#[cfg(test)]
mod tests;
