//! The aggregators, asked through the API server's pod proxy.
//!
//! The proxy takes `Authorization` away, so a token for swimlet alone travels in a header of its
//! own (docs/adr/0019). All aggregators are asked at once: the one that leads knows most, and any
//! of them will do while nobody leads.

use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use kube::api::{Api, ListParams, PostParams};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimlet_cluster::access::Access;
use swimlet_cluster::{Fault, PAUSE_ANNOTATION};

use super::cluster::Cluster;
use swimlet_api::v1;

/// Longest wait for one aggregator: a dead host answers nothing, and somebody is in a hurry.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(4);
/// The shortest life that the API server gives a token.
const TOKEN_SECONDS: i64 = 600;
/// The account that tokens are requested for; it may read `/v1` and nothing else.
const VIEWER: &str = "swimlet-viewer";
/// Pods that are aggregators.
const SELECTOR: &str = "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=aggregator";
/// Where they serve, if their pod does not say.
const ADMIN_PORT: i32 = 10_273;
/// Pods that are asked: three are deployed, and a roll-out or an eviction leaves dead ones behind.
const ASKED_MAX: usize = 8;

/// What can be seen of the aggregators.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Sight {
    pub(super) lease: Option<LeaseSeen>,
    pub(super) aggregators: Vec<Seen>,
    /// What kept us from seeing more.
    pub(super) troubles: Vec<String>,
    /// Rights that the person who asks lacks.
    pub(super) missing_rights: Vec<String>,
    #[serde(skip)]
    token: Option<String>,
}

/// The aggregators' own Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct LeaseSeen {
    /// Empty if nobody holds it.
    pub(super) holder: String,
    /// How long ago it was renewed, the holder's clock against the API server's.
    pub(super) renewed_s_ago: Option<i64>,
    pub(super) duration_s: i32,
    pub(super) transitions: i32,
    /// Why writes are paused, if they are.
    pub(super) paused: Option<String>,
    pub(super) version: String,
}

/// One aggregator's pod, and what it answered.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Seen {
    pub(super) pod: String,
    pub(super) node: String,
    pub(super) ready: bool,
    /// The pod's phase, or why its container waits.
    pub(super) state: String,
    pub(super) status: Option<v1::Status>,
    /// Why it did not answer.
    pub(super) silence: Option<String>,
    #[serde(skip)]
    pub(super) port: i32,
}

impl Sight {
    /// Looks at the Lease and the pods, and asks every aggregator for its status.
    pub(super) async fn take(cluster: &Cluster) -> Self {
        let leases: Api<Lease> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        // Those that were evicted, or ended with their node, stay for a long time: another answers at their address.
        let selected = ListParams::default()
            .labels(SELECTOR)
            .fields("status.phase!=Failed,status.phase!=Succeeded");
        let (lease, pods, token) = tokio::join!(
            cluster.call(leases.get(&cluster.lease)),
            cluster.call(pods.list(&selected)),
            request_token(cluster),
        );
        let mut sight = Self::default();
        let mut forbidden = false;
        let mut note = |what: &str, fault: &Fault| {
            forbidden |= matches!(fault, Fault::Forbidden { .. });
            sight.troubles.push(format!("{what}: {fault}"));
        };
        match lease {
            Ok(lease) => sight.lease = Some(lease_seen(&lease, cluster.now())),
            Err(fault) => note(&format!("cannot read Lease {}", cluster.lease), &fault),
        }
        match pods {
            Ok(pods) => sight.aggregators = pods.items.iter().map(seen).take(ASKED_MAX).collect(),
            Err(fault) => note("the aggregator pods cannot be listed", &fault),
        }
        match token {
            Ok(token) => sight.token = Some(token),
            Err(fault) => note("cannot get a token for the aggregators", &fault),
        }
        if sight.token.is_some() {
            let asked = join_all(sight.aggregators.iter().map(|seen| {
                let token = sight.token.as_deref();
                ask::<v1::Status>(cluster, seen, token, "status")
            }));
            let answers = asked.await;
            for (seen, answer) in sight.aggregators.iter_mut().zip(answers) {
                match answer {
                    Ok(status) => seen.status = Some(status),
                    Err(silence) => {
                        forbidden |= silence.forbidden;
                        seen.silence = Some(silence.why);
                    }
                }
            }
        }
        if forbidden {
            sight.missing_rights = cluster.missing(needed(cluster)).await;
        }
        sight
    }

    /// Who knows most: the one that leads, else one whose picture is whole, else any that answers.
    pub(super) fn best(&self) -> Option<&v1::Status> {
        let statuses = self
            .aggregators
            .iter()
            .filter_map(|seen| seen.status.as_ref());
        statuses.max_by_key(|status| {
            let fresh = status.edge.api_answers && status.edge.nodes_fresh;
            (status.leads, fresh, status.nodes.seen_alive)
        })
    }

    /// Asks every aggregator that answered before, at once.
    pub(super) async fn ask_all<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        path: &str,
    ) -> Vec<Result<T, String>> {
        let answering = self.aggregators.iter().filter(|seen| seen.status.is_some());
        let asked = answering.map(|seen| ask(cluster, seen, self.token.as_deref(), path));
        let answers = join_all(asked).await.into_iter();
        answers
            .map(|answer| answer.map_err(|silence| silence.why))
            .collect()
    }

    /// Asks the one that knows most.
    pub(super) async fn ask_best<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        path: &str,
    ) -> Result<T, String> {
        let answer = self.ask_best_raw(cluster, path, ASK_TIMEOUT).await?;
        read(&answer).map_err(|silence| silence.why)
    }

    /// The same, with the answer as it came.
    pub(super) async fn ask_best_raw(
        &self,
        cluster: &Cluster,
        path: &str,
        limit: Duration,
    ) -> Result<Vec<u8>, String> {
        let best = self.best();
        let seen = self
            .aggregators
            .iter()
            .find(|seen| seen.status.as_ref() == best && best.is_some());
        let seen = seen.ok_or_else(|| "no aggregator responds".to_owned())?;
        let answer = ask_raw(cluster, seen, self.token.as_deref(), path, limit).await;
        answer.map_err(|silence| silence.why)
    }
}

/// Why an aggregator did not answer.
struct Silence {
    why: String,
    /// The person may not use the proxy.
    forbidden: bool,
}

/// What a person needs to ask the aggregators.
pub(super) fn needed(cluster: &Cluster) -> Vec<Access> {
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
    let answer = cluster.call(accounts.create_token_request(VIEWER, &params, &request));
    let status = answer.await?.status;
    let token = status.map(|status| status.token);
    token.ok_or_else(|| Fault::Unusable("the TokenRequest returned no token".to_owned()))
}

async fn ask<T: DeserializeOwned>(
    cluster: &Cluster,
    seen: &Seen,
    token: Option<&str>,
    path: &str,
) -> Result<T, Silence> {
    read(&ask_raw(cluster, seen, token, path, ASK_TIMEOUT).await?)
}

fn read<T: DeserializeOwned>(answer: &[u8]) -> Result<T, Silence> {
    serde_json::from_slice(answer).map_err(|error| Silence {
        why: format!("cannot parse its response: {error}"),
        forbidden: false,
    })
}

async fn ask_raw(
    cluster: &Cluster,
    seen: &Seen,
    token: Option<&str>,
    path: &str,
    limit: Duration,
) -> Result<Vec<u8>, Silence> {
    let silence = |why: String| Silence {
        why,
        forbidden: false,
    };
    let url = format!(
        "/api/v1/namespaces/{}/pods/{}:{}/proxy/v1/{path}",
        cluster.namespace, seen.pod, seen.port
    );
    let token = token.map(|token| (v1::TOKEN_HEADER, token));
    let answer = cluster.send(&url, token, limit).await;
    let answer = answer.map_err(|fault| silence(fault.to_string()))?;
    let from_aggregator = answer.headers.contains_key(v1::VERSION_HEADER);
    if answer.code == 200 && from_aggregator {
        return Ok(answer.body);
    }
    let said = answer.status().unwrap_or_else(|| answer.text());
    if from_aggregator && answer.code == 404 {
        return Err(silence(format!("it is too old for /v1/{path}; upgrade it")));
    }
    if from_aggregator {
        return Err(silence(format!("it rejected the request: {said}")));
    }
    if answer.code == 403 && answer.status().is_some() {
        return Err(Silence {
            why: format!("the API server forbids proxying to it: {said}"),
            forbidden: true,
        });
    }
    if matches!(answer.code, 200 | 403 | 404) {
        return Err(silence(format!(
            "it is not an aggregator of this or the previous version: {said}"
        )));
    }
    Err(silence(format!("unreachable: {said}")))
}

fn lease_seen(lease: &Lease, now: Timestamp) -> LeaseSeen {
    let spec = lease.spec.clone().unwrap_or_default();
    let annotations = lease.metadata.annotations.as_ref();
    let pause = annotations.and_then(|annotations| annotations.get(PAUSE_ANNOTATION));
    LeaseSeen {
        holder: spec.holder_identity.unwrap_or_default(),
        renewed_s_ago: spec.renew_time.map(|at| now.duration_since(at.0).as_secs()),
        duration_s: spec.lease_duration_seconds.unwrap_or_default(),
        transitions: spec.lease_transitions.unwrap_or_default(),
        paused: pause.filter(|reason| *reason != "false").cloned(),
        version: lease.metadata.resource_version.clone().unwrap_or_default(),
    }
}

fn seen(pod: &Pod) -> Seen {
    let spec = pod.spec.clone().unwrap_or_default();
    let status = pod.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let waiting = status
        .container_statuses
        .unwrap_or_default()
        .into_iter()
        .find_map(|container| container.state?.waiting?.reason);
    let ports = spec
        .containers
        .iter()
        .flat_map(|c| c.ports.iter().flatten());
    let admin = ports
        .filter(|port| port.name.as_deref() == Some("admin"))
        .map(|port| port.container_port);
    Seen {
        pod: pod.metadata.name.clone().unwrap_or_default(),
        node: spec.node_name.unwrap_or_default(),
        ready: conditions
            .iter()
            .any(|condition| condition.type_ == "Ready" && condition.status == "True"),
        state: waiting.or(status.phase).unwrap_or_default(),
        port: admin.into_iter().next().unwrap_or(ADMIN_PORT),
        ..Seen::default()
    }
}
