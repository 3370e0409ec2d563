//! Finds the aggregators, and queries them through the API server's pod proxy.
//!
//! The proxy strips `Authorization`, so a token with swimlet's audience is sent in a separate
//! header (docs/adr/0019). All aggregators are queried concurrently. The leader's response is
//! preferred, and a standby's serves while there is no leader. If the proxy reaches no leader, a
//! port-forward is tried.

mod error;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use kube::api::{Api, ListParams, PostParams};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimlet_kube_io::{Access, Fault, PodSelectors, pause_annotation};
use swimlet_process::NodeMarkDelay;

pub(crate) use self::error::{ErrorKind, QueryError};
use super::cluster::Cluster;
use super::pod_fault::{PodFault, Stage};
use swimlet_api::v1;

/// Short, because a failed host never responds and the operator is waiting.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(4);
/// The shortest token lifetime that the API server accepts.
const TOKEN_SECONDS: i64 = 600;
/// The ServiceAccount whose tokens are requested. It may only read `/v1`.
const VIEWER: &str = "swimlet-viewer";
const SELECTOR: &str = "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=aggregator";
/// The default for a pod that declares no port named `admin`.
const ADMIN_PORT: i32 = 10_273;
/// Three pods are deployed, and a roll-out or an eviction can leave more behind.
const QUERIED_MAX: usize = 8;
/// The time for a new pod to be scheduled, to pull its image and to obtain its certificate.
const STARTS_WITHIN: SignedDuration = SignedDuration::from_mins(1);

/// The aggregators' Lease, their pods and each pod's status response.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Discovery {
    pub(super) lease: Option<LeaseInfo>,
    pub(super) aggregators: Vec<AggregatorPod>,
    /// The requests that failed.
    #[serde(rename = "troubles")]
    pub(super) errors: Vec<String>,
    /// The permissions that the user lacks.
    #[serde(rename = "missing_rights")]
    pub(super) missing_permissions: Vec<String>,
    /// Whether the request for the Lease failed, so that it may well exist.
    #[serde(skip)]
    pub(super) is_lease_unknown: bool,
    /// Whether the request for the pods failed.
    #[serde(skip)]
    are_pods_unknown: bool,
    /// Whether the user lacks a permission that a query of the aggregators needs.
    #[serde(skip)]
    is_forbidden: bool,
    #[serde(skip)]
    token: Option<String>,
}

/// The aggregators' leader election Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct LeaseInfo {
    /// Empty if the Lease is released.
    pub(super) holder: String,
    /// The age of the last renewal. It compares the holder's clock with the API server's.
    pub(super) renewed_s_ago: Option<i64>,
    pub(super) duration_s: i32,
    pub(super) transitions: i32,
    /// The reason of a pause, if one is set.
    pub(super) paused: Option<String>,
    pub(super) version: String,
}

/// One aggregator's pod and its response.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct AggregatorPod {
    pub(super) pod: String,
    pub(super) node: String,
    pub(super) ready: bool,
    /// The pod's phase, or the reason why its container is waiting.
    pub(super) state: String,
    pub(super) status: Option<v1::Status>,
    /// Why it has no status: the cause that Kubernetes gives, or else the error of the query.
    #[serde(rename = "silence")]
    pub(super) error: Option<QueryError>,
    /// Whether it is queried through a port-forward, because the proxy does not reach it.
    #[serde(skip)]
    pub(super) is_forwarded: bool,
    /// Whether the pod was created so recently that it may still be starting.
    #[serde(skip)]
    pub(super) is_new: bool,
    #[serde(skip)]
    pub(super) port: i32,
}

impl LeaseInfo {
    /// Whether an aggregator holds the Lease, and has renewed it within its duration.
    pub(super) fn is_held(&self) -> bool {
        let is_current = |seconds| seconds <= i64::from(self.duration_s);
        !self.holder.is_empty() && self.renewed_s_ago.is_some_and(is_current)
    }
}

impl AggregatorPod {
    fn error_kind(&self) -> Option<ErrorKind> {
        self.error.as_ref().map(|error| error.kind)
    }

    /// Returns its own reason for not serving the query, which may quote the API server.
    pub(super) fn own_error(&self) -> Option<&str> {
        let error = self.error.as_ref()?;
        (error.kind == ErrorKind::Unavailable).then_some(error.why.as_str())
    }

    /// Whether its pod is new, and neither unschedulable nor failing.
    pub(super) fn may_be_starting(&self) -> bool {
        let is_stuck = matches!(
            self.error_kind(),
            Some(ErrorKind::NotRunning(Stage::Unschedulable | Stage::Failing))
        );
        self.is_new && self.status.is_none() && !is_stuck
    }

    /// Whether it may work or not, because it was not queried, refused the query or is out of reach.
    pub(super) fn is_unknown(&self) -> bool {
        self.status.is_none() && self.error_kind().is_none_or(ErrorKind::is_inconclusive)
    }
}

impl Discovery {
    /// Reads the Lease and the pods, and queries every aggregator for its status.
    pub(super) async fn run(cluster: &Cluster) -> Self {
        let leases: Api<Lease> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        // Terminated pods stay listed for a long time, and another aggregator may respond at their
        // address.
        let selected = ListParams::default()
            .labels(SELECTOR)
            .fields("status.phase!=Failed,status.phase!=Succeeded");
        let (lease, pods, token) = tokio::join!(
            cluster.call(leases.get(&cluster.lease)),
            cluster.call(pods.list(&selected)),
            request_token(cluster),
        );
        let is_forbidden = |fault: Option<&Fault>| matches!(fault, Some(Fault::Forbidden { .. }));
        let is_lease_forbidden = is_forbidden(lease.as_ref().err());
        let mut discovery = Self {
            is_lease_unknown: lease.as_ref().is_err_and(|fault| *fault != Fault::NotFound),
            are_pods_unknown: pods.is_err(),
            is_forbidden: is_forbidden(pods.as_ref().err()) || is_forbidden(token.as_ref().err()),
            ..Self::default()
        };
        let mut record_error = |what: &str, fault: &Fault| {
            discovery.errors.push(format!("{what}: {fault}"));
        };
        match lease {
            Ok(lease) => discovery.lease = Some(describe_lease(&lease, cluster.now())),
            Err(fault) => record_error(&format!("cannot read Lease {}", cluster.lease), &fault),
        }
        match pods {
            Ok(pods) => {
                discovery.aggregators = pods
                    .items
                    .iter()
                    .map(|pod| describe_pod(pod, cluster.now()))
                    .take(QUERIED_MAX)
                    .collect()
            }
            Err(fault) => record_error("the aggregator pods cannot be listed", &fault),
        }
        match token {
            Ok(token) => discovery.token = Some(token),
            Err(fault) => record_error("cannot get a token for the aggregators", &fault),
        }
        if discovery.token.is_some() {
            discovery.query_statuses(cluster).await;
            if !discovery.best_status().is_some_and(|status| status.leads) {
                discovery.forward_to_unreachable(cluster).await;
            }
            discovery.classify_unreachable();
        }
        if discovery.is_forbidden || is_lease_forbidden {
            discovery.missing_permissions =
                cluster.missing_permissions(required_access(cluster)).await;
        }
        discovery
    }

    async fn query_statuses(&mut self, cluster: &Cluster) {
        let token = self.token.as_deref();
        let pods = self.aggregators.iter();
        let queries = pods.map(|pod| query::<v1::Status>(cluster, pod, token, "status"));
        let responses = join_all(queries).await;
        for (pod, response) in self.aggregators.iter_mut().zip(responses) {
            match response {
                Ok(status) => {
                    pod.status = Some(status);
                    pod.error = None;
                }
                Err(error) => {
                    self.is_forbidden |= error.kind == ErrorKind::Forbidden;
                    pod.error.get_or_insert(error);
                }
            }
        }
    }

    /// Queries the running pods that the proxy did not reach through a port-forward.
    async fn forward_to_unreachable(&mut self, cluster: &Cluster) {
        let token = self.token.as_deref();
        let pods = self.aggregators.iter_mut();
        let unreachable = pods.filter(|pod| pod.error_kind() == Some(ErrorKind::Unreachable));
        let queries = unreachable.map(|pod| async move {
            pod.is_forwarded = true;
            match query::<v1::Status>(cluster, pod, token, "status").await {
                Ok(status) => {
                    pod.status = Some(status);
                    pod.error = None;
                }
                Err(error) if error.kind == ErrorKind::Unreachable => {
                    pod.is_forwarded = false;
                    let both = |first: QueryError| error.kind.because(format!("{first} ({error})"));
                    pod.error = pod.error.take().map(both);
                }
                Err(error) => pod.error = Some(error),
            }
        });
        join_all(queries).await;
    }

    /// Counts an unreachable aggregator as failed, unless its pod and the Lease suggest a firewall.
    fn classify_unreachable(&mut self) {
        let may_lead = (self.lease.as_ref()).map_or(self.is_lease_unknown, LeaseInfo::is_held);
        for pod in &mut self.aggregators {
            if let Some(error) = &mut pod.error
                && error.kind == ErrorKind::Unreachable
                && !(pod.ready && may_lead)
            {
                error.kind = ErrorKind::Failed;
            }
        }
    }

    /// Replaces the errors of the aggregators on these nodes, which can only guess at the cause.
    pub(super) fn attribute_errors_to_down_nodes(&mut self, down: &BTreeSet<String>) {
        self.blame_nodes(down, "its node is down");
    }

    /// The same, with another reason.
    pub(super) fn blame_nodes(&mut self, nodes: &BTreeSet<String>, why: &str) {
        for pod in &mut self.aggregators {
            if pod.status.is_none() && nodes.contains(&pod.node) {
                pod.error = Some(ErrorKind::Failed.because(why));
            }
        }
    }

    /// Returns the most reliable status: the leader's, or else one with a fresh Node cache, or else
    /// any.
    pub(super) fn best_status(&self) -> Option<&v1::Status> {
        let statuses = self
            .aggregators
            .iter()
            .filter_map(|pod| pod.status.as_ref());
        statuses.max_by_key(|status| {
            let fresh = status.edge.api_answers && status.edge.nodes_fresh;
            (status.leads, fresh, status.nodes.seen_alive)
        })
    }

    /// Returns the pod that reports as the leader. Otherwise returns the one that holds the Lease,
    /// which may be too busy to return its status.
    pub(super) fn leader(&self) -> Option<&AggregatorPod> {
        let pods = || self.aggregators.iter();
        let reporting = pods().find(|pod| pod.status.as_ref().is_some_and(|status| status.leads));
        reporting.or_else(|| {
            let lease = self.lease.as_ref().filter(|lease| lease.is_held())?;
            let (node, _) = lease.holder.rsplit_once('_')?;
            pods().find(|pod| pod.node == node)
        })
    }

    /// Whether the aggregator pods were listed, and there are none.
    pub(super) fn found_no_pods(&self) -> bool {
        self.aggregators.is_empty() && !self.are_pods_unknown
    }

    /// Whether no aggregator returned its status, and yet one may work, because it could not be queried.
    pub(super) fn is_unknown(&self) -> bool {
        let mut pods = self.aggregators.iter();
        self.best_status().is_none()
            && (self.are_pods_unknown || pods.any(AggregatorPod::is_unknown))
    }

    /// Whether the state of all aggregators or of the Lease's holder is unknown, and the Lease does
    /// not rule out a leader.
    pub(super) fn may_have_leader(&self) -> bool {
        let is_unknown = self.is_unknown() || self.leader().is_some_and(AggregatorPod::is_unknown);
        is_unknown && self.lease.as_ref().is_none_or(LeaseInfo::is_held)
    }

    /// Says why [`Self::best_status`] has no status.
    pub(super) fn why_no_status(&self) -> &'static str {
        match (self.is_unknown(), self.is_forbidden) {
            (true, true) => "your account may not query the aggregators",
            (true, false) => "the aggregators could not be queried",
            (false, _) => "no aggregator responds",
        }
    }

    /// Concurrently queries every aggregator that returned its status.
    pub(super) async fn query_all<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        path: &str,
    ) -> Vec<Result<T, String>> {
        let responding = self.aggregators.iter().filter(|pod| pod.status.is_some());
        let queries = responding.map(|pod| query(cluster, pod, self.token.as_deref(), path));
        let responses = join_all(queries).await.into_iter();
        responses
            .map(|response| response.map_err(|error| error.why))
            .collect()
    }

    /// Queries one aggregator; `None` if that fails.
    pub(super) async fn query_pod<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        pod: &AggregatorPod,
        path: &str,
    ) -> Option<T> {
        let token = self.token.as_deref()?;
        query(cluster, pod, Some(token), path).await.ok()
    }

    /// Queries the aggregator that [`Self::best_status`] selects.
    pub(super) async fn query_best<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        path: &str,
    ) -> Result<T, String> {
        let response = self.query_best_raw(cluster, path, QUERY_TIMEOUT).await?;
        parse_response(&response).map_err(|error| error.why)
    }

    /// Like [`Self::query_best`], but returns the body unparsed.
    pub(super) async fn query_best_raw(
        &self,
        cluster: &Cluster,
        path: &str,
        limit: Duration,
    ) -> Result<Vec<u8>, String> {
        let best = self.best_status();
        let pod = self
            .aggregators
            .iter()
            .find(|pod| pod.status.as_ref() == best && best.is_some());
        let pod = pod.ok_or_else(|| self.why_no_status().to_owned())?;
        let response = query_raw(cluster, pod, self.token.as_deref(), path, limit).await;
        response.map_err(|error| error.why)
    }
}

/// Returns an aggregator's `node-mark-delay`, as configured and parsed; `None` if it has no delay.
pub(super) fn node_mark_delay(status: &v1::Status) -> Option<(&str, Duration)> {
    let text = status.settings["node-mark-delay"]["value"].as_str()?;
    let NodeMarkDelay(delay) = text.parse().ok()?;
    (!delay.is_zero()).then_some((text, delay))
}

/// Returns an aggregator's `wait-for-node-selectors`. A release without that setting has none.
pub(super) fn pod_selectors(status: &v1::Status) -> PodSelectors {
    let text = status.settings["wait-for-node-selectors"]["value"].as_str();
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Returns the permissions that the user needs to query the aggregators.
pub(super) fn required_access(cluster: &Cluster) -> Vec<Access> {
    let namespace = Some(cluster.namespace.clone());
    let core = |verb, resource, subresource, name: Option<&str>| Access {
        verb,
        group: "",
        resource,
        subresource,
        namespace: namespace.clone(),
        name: name.map(str::to_owned),
    };
    vec![
        Access {
            group: "coordination.k8s.io",
            ..core("get", "leases", "", Some(&cluster.lease))
        },
        core("list", "pods", "", None),
        core("get", "pods", "proxy", None),
        core("create", "serviceaccounts", "token", Some(VIEWER)),
    ]
}

async fn request_token(cluster: &Cluster) -> Result<String, Fault> {
    let accounts: Api<ServiceAccount> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
    let request = TokenRequest {
        spec: TokenRequestSpec {
            audiences: vec![v1::AUDIENCE.to_owned()],
            expiration_seconds: Some(TOKEN_SECONDS),
            bound_object_ref: None,
        },
        ..TokenRequest::default()
    };
    let params = PostParams::default();
    let response = cluster.call(accounts.create_token_request(VIEWER, &params, &request));
    let status = response.await?.status;
    let token = status.map(|status| status.token);
    token.ok_or_else(|| Fault::Unusable("the TokenRequest returned no token".to_owned()))
}

async fn query<T: DeserializeOwned>(
    cluster: &Cluster,
    pod: &AggregatorPod,
    token: Option<&str>,
    path: &str,
) -> Result<T, QueryError> {
    parse_response(&query_raw(cluster, pod, token, path, QUERY_TIMEOUT).await?)
}

fn parse_response<T: DeserializeOwned>(response: &[u8]) -> Result<T, QueryError> {
    serde_json::from_slice(response)
        .map_err(|error| ErrorKind::Failed.because(format!("cannot parse its response: {error}")))
}

async fn query_raw(
    cluster: &Cluster,
    pod: &AggregatorPod,
    token: Option<&str>,
    path: &str,
    limit: Duration,
) -> Result<Vec<u8>, QueryError> {
    let failed = |why: String| ErrorKind::Failed.because(why);
    if pod.node.is_empty() {
        return Err(failed(format!(
            "it is not scheduled; see `kubectl -n {} describe pod {}`",
            cluster.namespace, pod.pod
        )));
    }
    let url = format!(
        "/api/v1/namespaces/{}/pods/{}:{}/proxy/v1/{path}",
        cluster.namespace, pod.pod, pod.port
    );
    let token = token.map(|token| (v1::TOKEN_HEADER, token));
    let unreachable = |why: String| ErrorKind::Unreachable.because(why);
    let proxy_failed = |why: String| {
        let port = pod.port;
        unreachable(if pod.status.is_some() {
            format!("{why}; it has stopped responding")
        } else if pod.ready {
            format!("{why}; if its node is up, allow TCP {port} from the API server to it")
        } else {
            format!("{why}; its pod is not Ready")
        })
    };
    let response = if pod.is_forwarded {
        let (port, path) = ((pod.pod.as_str(), pod.port), format!("/v1/{path}"));
        let response = cluster.send_to_pod(port, &path, token, limit).await;
        response.map_err(|fault| unreachable(describe_failed_forward(&fault)))?
    } else {
        let response = cluster.send(&url, token, limit).await;
        response.map_err(|fault| match fault {
            Fault::Timeout(_) => proxy_failed(fault.to_string()),
            _ => failed(fault.to_string()),
        })?
    };
    let from_aggregator = response.headers.contains_key(v1::VERSION_HEADER);
    if response.code == 200 && from_aggregator {
        return Ok(response.body);
    }
    Err(error::of_response(
        &response,
        path,
        from_aggregator,
        proxy_failed,
    ))
}

fn describe_failed_forward(fault: &Fault) -> String {
    match fault {
        Fault::Forbidden { .. } => "your account may not use a port-forward instead".to_owned(),
        _ => format!("a port-forward failed too: {fault}"),
    }
}

fn describe_lease(lease: &Lease, now: Timestamp) -> LeaseInfo {
    let spec = lease.spec.clone().unwrap_or_default();
    LeaseInfo {
        holder: spec.holder_identity.unwrap_or_default(),
        renewed_s_ago: spec.renew_time.map(|at| now.duration_since(at.0).as_secs()),
        duration_s: spec.lease_duration_seconds.unwrap_or_default(),
        transitions: spec.lease_transitions.unwrap_or_default(),
        paused: pause_annotation(lease).map(str::to_owned),
        version: lease.metadata.resource_version.clone().unwrap_or_default(),
    }
}

fn describe_pod(pod: &Pod, now: Timestamp) -> AggregatorPod {
    let spec = pod.spec.clone().unwrap_or_default();
    let status = pod.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let waiting = status
        .container_statuses
        .unwrap_or_default()
        .into_iter()
        .find_map(|container| container.state?.waiting?.reason);
    let mut ports = spec
        .containers
        .iter()
        .flat_map(|container| container.ports.iter().flatten());
    let admin = ports.find(|port| port.name.as_deref() == Some("admin"));
    AggregatorPod {
        pod: pod.metadata.name.clone().unwrap_or_default(),
        node: spec.node_name.unwrap_or_default(),
        ready: conditions
            .iter()
            .any(|condition| condition.type_ == "Ready" && condition.status == "True"),
        state: waiting.or(status.phase).unwrap_or_default(),
        error: PodFault::of(pod).map(|fault| {
            ErrorKind::NotRunning(fault.stage).because(format!("its pod does not run: {fault}"))
        }),
        is_new: (pod.metadata.creation_timestamp.as_ref())
            .is_some_and(|created| now.duration_since(created.0) < STARTS_WITHIN),
        port: admin.map_or(ADMIN_PORT, |port| port.container_port),
        ..AggregatorPod::default()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use axum::http::Response;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
    use serde_json::{Value, json};

    use super::*;
    use crate::mock_server as server;

    /// A cluster with one aggregator pod in this state. It answers the requests whose path contains
    /// `part` with `answer`, and has no other objects.
    pub(crate) fn cluster(
        status: Value,
        part: &'static str,
        answer: impl Fn() -> Response<Vec<u8>> + Send + Sync + 'static,
    ) -> Cluster {
        cluster_with(status, move |path| path.contains(part).then(&answer))
    }

    fn cluster_with(
        status: Value,
        answer: impl Fn(&str) -> Option<Response<Vec<u8>>> + Send + Sync + 'static,
    ) -> Cluster {
        let pod = json!({
            "metadata": {"name": "a"}, "spec": {"nodeName": "n1", "containers": []}, "status": status,
        });
        let mut cluster = server::cluster(move |request, _| match request.uri.path() {
            path if let Some(response) = answer(path) => response,
            path if path.ends_with("/pods") => server::ok(&json!({"metadata": {}, "items": [pod]})),
            path if path.ends_with("/token") => server::ok(&json!({
                "metadata": {}, "spec": {"audiences": []},
                "status": {"token": "t", "expirationTimestamp": "2026-01-01T12:00:00Z"},
            })),
            _ => server::refusal(404, "not found"),
        });
        cluster.lease = "swimlet-aggregator".to_owned();
        cluster
    }

    pub(crate) fn running() -> Value {
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})
    }

    /// The discovery of a user who may list pods, but gets no token.
    pub(crate) async fn without_token() -> Discovery {
        let cluster = cluster(running(), "/token", || server::refusal(403, "denied"));
        Discovery::run(&cluster).await
    }

    /// The discovery of a Ready pod that holds the Lease, and that the API server cannot reach.
    pub(crate) async fn behind_a_firewall(renewed_s_ago: i64) -> Discovery {
        let renewed = Timestamp::now() - SignedDuration::from_secs(renewed_s_ago);
        let lease = json!({"metadata": {}, "spec": {
            "holderIdentity": "n1_0", "leaseDurationSeconds": 30, "renewTime": MicroTime(renewed),
        }});
        let answer = move |path: &str| match path {
            _ if path.contains("/leases/") => Some(server::ok(&lease)),
            _ if path.contains("/proxy/") => Some(server::refusal(503, "i/o timeout")),
            _ if path.ends_with("/portforward") => Some(server::refusal(403, "denied")),
            _ => None,
        };
        Discovery::run(&cluster_with(running(), answer)).await
    }

    #[tokio::test]
    async fn only_an_aggregator_that_was_queried_can_fail_to_respond() {
        let forbidden = "your account may not query the aggregators";
        let unknown = "the aggregators could not be queried";
        let failed = "no aggregator responds";
        for (part, code, is_from_aggregator, expected) in [
            ("/pods", 403, false, forbidden),
            ("/token", 403, false, forbidden),
            ("/proxy", 403, false, forbidden),
            ("/pods", 500, false, unknown),
            ("/token", 404, false, unknown),
            ("/proxy", 429, false, unknown),
            ("/proxy", 403, true, unknown),
            ("/proxy", 503, true, failed),
            ("/proxy", 503, false, failed),
        ] {
            let cluster = cluster(running(), part, move || {
                let mut response = server::refusal(code, "no");
                if is_from_aggregator {
                    let headers = response.headers_mut();
                    headers.insert(v1::VERSION_HEADER, "1".parse().unwrap());
                }
                response
            });
            let discovery = Discovery::run(&cluster).await;
            let why = discovery.query_best::<Value>(&cluster, "history").await;
            assert_eq!(why.unwrap_err(), expected, "{code} for {part}");
            assert_eq!(discovery.is_unknown(), expected != failed);
        }
    }

    #[tokio::test]
    async fn the_firewall_is_blamed_only_without_a_known_cause() {
        let pulling = || crate::pod_fault::tests::waiting("ImagePullBackOff");
        let quoted = "its pod does not run: ImagePullBackOff: the message";
        for (status, part, down, expected) in [
            (running(), "/proxy", "n2", "if its node is up, allow TCP"),
            (running(), "/proxy", "n1", "its node is down"),
            (
                json!({"phase": "Running"}),
                "/proxy",
                "n2",
                "its pod is not Ready",
            ),
            (pulling(), "/proxy", "n2", quoted),
            (pulling(), "/token", "n2", quoted),
        ] {
            let cluster = cluster(status, part, || server::refusal(503, "no route"));
            let mut discovery = Discovery::run(&cluster).await;
            discovery.attribute_errors_to_down_nodes(&[down.to_owned()].into());
            let why = &discovery.aggregators[0].error.as_ref().unwrap().why;
            assert!(why.contains(expected) && !discovery.is_unknown(), "{why}");
        }
    }

    #[tokio::test]
    async fn a_new_pod_is_not_starting_if_it_cannot_be_scheduled_or_fails() {
        use crate::pod_fault::tests::waiting;
        let unschedulable = json!({"phase": "Pending", "conditions": [
            {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"},
        ]});
        let now = Timestamp::now();
        for (status, expected) in [
            (json!({"phase": "Pending"}), true),
            (waiting("ContainerCreating"), true),
            (waiting("ImagePullBackOff"), false),
            (unschedulable, false),
        ] {
            let metadata = json!({"creationTimestamp": format!("{now:.0}")});
            let pod = json!({"metadata": metadata, "status": status});
            let pod = describe_pod(&serde_json::from_value(pod).unwrap(), now);
            assert_eq!(pod.may_be_starting(), expected, "{status}");
        }
    }

    #[tokio::test]
    async fn an_unscheduled_pod_is_not_queried() {
        let cluster = server::cluster(|_, _| server::refusal(400, "address not allowed"));
        let pod = AggregatorPod {
            pod: "a".to_owned(),
            ..AggregatorPod::default()
        };
        let response = query_raw(&cluster, &pod, None, "status", QUERY_TIMEOUT).await;
        let why = response.unwrap_err().why;
        assert!(why.ends_with("describe pod a`"), "{why}");
    }
}
