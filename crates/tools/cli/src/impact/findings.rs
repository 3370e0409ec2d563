//! What one failure takes down, and what to change about it.

use std::rc::Rc;

use swimlet_api::v1::connections::CLOSED_WITHIN;

use super::dns::SHORT_TTL_S;
use super::forecast::{Failure, Forecast, Recovery, serves_api};
use super::kube_proxy::{KubeProxy, RETRANSMIT_S, Route};
use super::report::Outage::{self, DependsOnProxy, NotChecked, Timed, UntilNodeReturns};
use super::report::{BRIEF_S, BlastRadius, Cause, Compared, Finding, Steps};
use super::settings::Cleaner;
use super::snapshot::Lease;
use super::timeline::Detector;
use super::workload::{Controller, Obstacle, Replica, Service};

const CONTROL_PLANE: &str = "Control plane";
/// kube-vip's leader holds the control plane's floating address.
const FLOATING_ADDRESS_LEASE: &str = "kube-system/plndr-cp-lock";
/// The time for kube-proxy to connect again and to catch up.
const RECONNECT_S: u64 = 1;

/// A failure with its forecasts.
pub(super) struct Assessment<'a> {
    failure: &'a Failure<'a>,
    forecasts: Compared<Forecast<'a>>,
    /// The forecasts if clouds delete the Nodes; `None` if none is in a cloud.
    node_deleted: Option<Compared<Forecast<'a>>>,
}

impl<'a> Assessment<'a> {
    pub(super) fn new(failure: &'a Failure<'a>) -> Self {
        let mut nodes = failure.nodes.iter().map(|id| &failure.snapshot.nodes[*id]);
        let only_observes = nodes.any(|node| failure.settings.only_observes(node));
        let detectors = Compared {
            kubernetes: Detector::Kubernetes,
            swimlet: Detector::Swimlet,
            enforced: only_observes.then_some(Detector::Enforced),
        };
        let forecasts = detectors.map(|detector| Forecast::new(failure, *detector));
        let mut timelines = forecasts.kubernetes.timelines.values();
        let is_in_cloud = timelines.any(|timeline| timeline.collected_s.is_some());
        Self {
            failure,
            node_deleted: is_in_cloud.then(|| forecasts.map(Forecast::with_deleted_nodes)),
            forecasts,
        }
    }

    /// Returns the findings. A Service can have several, of which the worst counts.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let failure = self.failure;
        let mut findings = Vec::from_iter(failure.control_plane.map(|why| {
            let stopped = |_: &Forecast| Recovery::new(UntilNodeReturns, Cause::ControlPlane, why);
            self.finding(CONTROL_PLANE.to_owned(), BlastRadius::ControlPlane, stopped)
        }));
        for lost in failure.replicas.values() {
            findings.extend(self.workload(lost));
            for replica in lost {
                let services = replica.services.iter();
                let stale = services.clone().filter(|service| service.publishes_unready);
                findings.extend(stale.map(|service| self.stale_endpoint(replica, service)));
                findings.extend(services.filter_map(|service| self.stale_record(replica, service)));
            }
        }
        for node in failure.nodes {
            let leases = &failure.snapshot.node_workloads[*node].leases;
            findings.extend(leases.iter().filter_map(|lease| self.leader(lease)));
        }
        findings.extend(failure.webhooks.iter().map(|index| self.webhook(*index)));
        findings.extend(self.connections());
        findings.extend(self.kube_proxy());
        findings
    }

    /// Returns how long Services send new requests to the lost pods; `None` without a control plane.
    pub(super) fn new_requests(&self) -> Option<Steps> {
        let Failure {
            settings, snapshot, ..
        } = self.failure;
        let at_least = if self.loses_api_server() && !settings.knows_proxy(snapshot) {
            DependsOnProxy
        } else {
            Timed(0)
        };
        let steps = Steps {
            outages: self.outages(&self.forecasts, |forecast| {
                self.routes_updated(forecast).max(at_least)
            }),
            replicas: self.outages(&self.forecasts, |forecast| {
                self.replica_routes_updated(forecast).max(at_least)
            }),
            node_marked: self.outages(&self.forecasts, |forecast| {
                let marked_s = forecast.timelines.values().map(|node| node.marked_s);
                Timed(marked_s.max().unwrap_or_default())
            }),
        };
        self.failure.control_plane.is_none().then_some(steps)
    }

    fn outages(
        &self,
        forecasts: &Compared<Forecast<'a>>,
        estimate: impl Fn(&Forecast) -> Outage,
    ) -> Compared<Outage> {
        let mut outages = forecasts.map(|forecast| estimate(forecast).resolved());
        if self.failure.settings.swimlet.is_none() && outages.swimlet != UntilNodeReturns {
            outages.swimlet = NotChecked;
        }
        outages
    }

    /// Estimates an outage in every forecast. The cause is the one that applies with the current settings.
    fn finding(
        &self,
        workload: String,
        blast_radius: BlastRadius,
        estimate: impl Fn(&Forecast) -> Recovery,
    ) -> Finding {
        let current = estimate(&self.forecasts.swimlet);
        let compare = |forecasts| self.outages(forecasts, |forecast| estimate(forecast).outage);
        let outages = compare(&self.forecasts);
        let partial = blast_radius.is_partial();
        let is_brief = current.cause == Cause::Restart || outages.swimlet <= Timed(BRIEF_S);
        Finding {
            group: match (current.cause, current.webhook) {
                (Cause::ControlPlane, _) => CONTROL_PLANE.to_owned(),
                (_, Some(index)) => self.backend(index),
                _ => workload.clone(),
            },
            workload,
            node: None,
            partial,
            blast_radius,
            outages,
            node_deleted: (self.node_deleted.as_ref().map(compare))
                .filter(|deleted| *deleted != outages),
            cause: current.cause,
            detail: current.detail,
            change: (!partial || !is_brief).then(|| current.cause.change(partial)),
            command: None,
        }
    }

    /// Returns the workload behind a webhook that is down.
    fn backend(&self, webhook: usize) -> String {
        let backends = &self.failure.snapshot.webhooks[webhook].backends;
        backends[0].workload.id.clone()
    }

    /// Returns `None` if the surviving replicas can do the work of the `lost` ones.
    fn workload(&self, lost: &[Rc<Replica>]) -> Option<Finding> {
        let (failure, first) = (self.failure, lost.first()?);
        let id = &first.workload.id;
        let is_whole = failure.fully_lost(id).is_some();
        let is_job = first.workload.controller == Controller::Job;
        if is_whole && !is_job {
            return Some(self.whole_workload(first, lost));
        }
        let is_pinned = |replica: &Replica| {
            let mut volumes = replica.volumes.iter().flatten();
            volumes.any(|volume| volume.affinity.is_some())
                && failure.obstacle(replica) == Some(Obstacle::LocalVolume)
        };
        let uncovered = lost.iter().filter(|replica| {
            is_job || replica.has_identity() || replica.has_exclusive_volume() || is_pinned(replica)
        });
        let current = &self.forecasts.swimlet;
        let recoveries = uncovered.map(|replica| (replica, current.recovery(replica)));
        let (slowest, recovery) = recoveries.max_by_key(|(_, recovery)| recovery.outage)?;
        let is_indexed = (failure.snapshot.jobs.get(id)).is_some_and(|job| job.is_indexed());
        let blast_radius = if is_whole || is_indexed || recovery.cause == Cause::JobFails {
            BlastRadius::Workload
        } else {
            BlastRadius::Part
        };
        let mut finding = self.finding(id.clone(), blast_radius, |forecast| {
            forecast.recovery(slowest)
        });
        if is_job && finding.cause == Cause::Restart {
            finding.change = None;
        }
        Some(finding)
    }

    fn whole_workload(&self, first: &Replica, replicas: &[Rc<Replica>]) -> Finding {
        let workload = &first.workload;
        let mut finding = self.finding(workload.id.clone(), first.blast_radius(), |forecast| {
            forecast.earliest_recovery(replicas)
        });
        let node = &self.failure.snapshot.nodes[first.node].metadata.name;
        let is_pinned = || self.failure.obstacle(first) == Some(Obstacle::NoOtherNode);
        let belongs_to_node = workload.controller == Controller::Node
            || (workload.name.ends_with(node) && is_pinned());
        match (workload.controller, finding.cause) {
            _ if belongs_to_node
                && first.services.is_empty()
                && first.blast_radius() == BlastRadius::Workload =>
            {
                finding.change = None;
            }
            (Controller::WaitingOperator, Cause::Restart) => finding.change = None,
            (_, Cause::Toleration) => finding.command = workload.shorten_toleration(),
            _ => {}
        }
        finding
            .detail
            .insert_str(0, "it has no Ready replica elsewhere; ");
        finding
    }

    fn webhook(&self, index: usize) -> Finding {
        let (failure, snapshot) = (self.failure, self.failure.snapshot);
        let webhook = &snapshot.webhooks[index];
        let sees_taints = |id: &usize| webhook.sees_updates_of(&snapshot.nodes[*id]);
        let sees_itself = webhook.backends.iter().all(|backend| {
            let mut webhooks = backend.workload.webhooks.iter();
            webhooks.any(|(id, _)| *id == index)
        });
        let (blast_radius, blocked) = if failure.nodes.iter().any(sees_taints) {
            (
                BlastRadius::Pods,
                "the node's taints, including the fencer's",
            )
        } else if sees_itself {
            (BlastRadius::Pods, "the replacement of its own backends")
        } else if !webhook.pod_steps.is_empty() {
            (BlastRadius::Pods, "every pod that it matches")
        } else {
            (BlastRadius::Workload, "every request that it matches")
        };
        let detail =
            format!("it fails closed and has no backend elsewhere, so it blocks {blocked}");
        let name = format!("Webhook {}", webhook.spec.name);
        Finding {
            group: self.group_of(&webhook.backends),
            ..self.finding(name, blast_radius, |forecast| {
                Recovery::new(forecast.webhook(index).outage, Cause::Webhook, &detail)
            })
        }
    }

    /// Returns the group of the finding about these lost pods.
    fn group_of(&self, replicas: &[Rc<Replica>]) -> String {
        let estimate = |forecast: &Forecast| forecast.earliest_recovery(replicas);
        let workload = replicas[0].workload.id.clone();
        self.finding(workload, BlastRadius::Workload, estimate)
            .group
    }

    /// The finding for a Service with `publishNotReadyAddresses`. An evicted pod stays Terminating
    /// while its node is down, and such a Service keeps even that endpoint.
    fn stale_endpoint(&self, replica: &Replica, service: &Service) -> Finding {
        let name = format!("Service {}/{}", replica.workload.namespace, service.name);
        let detail =
            "publishNotReadyAddresses keeps a dead pod's endpoint until a fence deletes the pod";
        let mut finding = self.finding(name, BlastRadius::Part, |forecast| {
            Recovery::new(forecast.deleted(replica), Cause::PublishesNotReady, detail)
        });
        // Advise no change for a headless Service. Its pods use that setting to find each other before they are ready.
        if service.is_headless {
            finding.change = None;
        }
        finding
    }

    /// The finding for a headless Service. Without a control plane, its records never change.
    fn stale_record(&self, replica: &Replica, service: &Service) -> Option<Finding> {
        if !service.depends_on_dns() || self.failure.control_plane.is_some() {
            return None;
        }
        let name = format!("Service {}/{}", replica.workload.namespace, service.name);
        let ttl_s = self.failure.settings.dns_ttl.seconds();
        let detail =
            format!("it is headless, and DNS caches keep a lost pod's address for up to {ttl_s} s");
        let mut finding = self.finding(name, BlastRadius::Part, |forecast| {
            let expired_s = forecast.endpoint_s(replica) + ttl_s;
            Recovery::new(Timed(expired_s), Cause::DnsCache, &detail)
        });
        if ttl_s <= SHORT_TTL_S {
            finding.change = None;
        }
        Some(finding)
    }

    /// Returns `None` for swimlet's own Leases, which are part of the timeline.
    fn leader(&self, lease: &Lease) -> Option<Finding> {
        let (failure, duration_s) = (self.failure, lease.duration_s);
        let own = format!("{}/swimlet-", failure.settings.namespace);
        if lease.name.starts_with(&own) {
            return None;
        }
        let holder = lease.holder.as_ref();
        let candidates = holder.and_then(|holder| failure.fully_lost(&holder.workload.id));
        let next = candidates.map_or("a standby", |_| "its replacement");
        let detail = format!("the leader fails, and {next} waits {duration_s} s for the Lease");
        let blast_radius = if candidates.is_some() || failure.control_plane.is_some() {
            BlastRadius::Workload
        } else {
            BlastRadius::Part
        };
        let mut finding = self.finding(format!("Lease {}", lease.name), blast_radius, |forecast| {
            if let Some(why) = failure.control_plane {
                return Recovery::new(UntilNodeReturns, Cause::ControlPlane, why);
            }
            let running =
                candidates.map_or(Timed(0), |lost| forecast.earliest_recovery(lost).outage);
            Recovery::new(running.plus(duration_s), Cause::LeaderLease, &detail)
        });
        if let Some(candidates) = candidates {
            finding.group = self.group_of(candidates);
        } else if finding.partial && duration_s <= BRIEF_S {
            finding.change = None;
        }
        Some(finding)
    }

    fn connections(&self) -> Option<Finding> {
        let cleaner = self.failure.settings.cleaner()?;
        if cleaner != Cleaner::Off && self.failure.control_plane.is_some() {
            // The control plane has a finding of its own, and no change to the cleaner would help.
            return None;
        }
        let name = "Open connections".to_owned();
        let mut finding = self.finding(name, BlastRadius::Part, |forecast| {
            let (seconds, detail) = match cleaned_s(forecast) {
                Ok(seconds) => (
                    seconds,
                    "except for replicas, the connection cleaner waits for the Node's mark"
                        .to_owned(),
                ),
                Err(why) => (
                    RETRANSMIT_S,
                    format!("a client without timeouts can retransmit this long, and {why}"),
                ),
            };
            Recovery::new(Timed(seconds), Cause::OpenConnections, detail)
        });
        if cleaned_s(&self.forecasts.swimlet).is_ok() {
            // What remains is a node mark delay, which has its own reason.
            finding.change = None;
        } else if cleaner == Cleaner::MissesServices {
            finding.change =
                Some("set timeouts in clients: docs/when-not.md#open-connections-hang");
        }
        Some(finding)
    }

    fn loses_api_server(&self) -> bool {
        let mut lost = self.failure.nodes.iter();
        lost.any(|id| serves_api(&self.failure.snapshot.nodes[*id]))
    }

    /// Returns kube-proxy if the failure can take its API server, and leaves another.
    fn affected_kube_proxy(&self) -> Option<&KubeProxy> {
        let failure = self.failure;
        let proxy = failure.settings.kube_proxy()?;
        let is_affected = match proxy.route {
            Route::Node(id) => failure.nodes.contains(&id),
            _ => self.loses_api_server(),
        };
        (is_affected && failure.control_plane.is_none()).then_some(proxy)
    }

    /// Returns when the lost pods have left their endpoints, and the rules of a known kube-proxy.
    fn routes_updated(&self, forecast: &Forecast) -> Outage {
        let lost = self.failure.replicas.values().flatten();
        let serving = lost.filter(|pod| pod.services.iter().any(|it| !it.publishes_unready));
        let left = serving.map(|pod| Timed(forecast.endpoint_s(pod)));
        left.fold(self.replica_routes_updated(forecast), Outage::max)
    }

    /// Like [`Self::routes_updated`], for the pods that do not wait for their Node.
    fn replica_routes_updated(&self, forecast: &Forecast) -> Outage {
        let timelines = forecast.timelines.values();
        let endpoints_s = timelines.clone().map(|node| node.replica_endpoints_s).max();
        let disconnected_s = match self.affected_kube_proxy().map(|proxy| (proxy, proxy.route)) {
            None => 0,
            Some((_, Route::Node(_))) => return UntilNodeReturns,
            // Connections to the API port do not wait for the node mark delay.
            Some((proxy, Route::LocalProxy)) if cleaned_s(forecast).is_ok() => {
                let silent_s = timelines.map(|timeline| timeline.silent_s).max();
                (proxy.stuck_s()).min(silent_s.unwrap_or_default() + CLOSED_WITHIN.as_secs())
            }
            Some((proxy, Route::LocalProxy)) => proxy.stuck_s(),
            Some((proxy, Route::Shared)) => {
                let Failure {
                    snapshot, nodes, ..
                } = self.failure;
                (proxy.stuck_s()).max(snapshot.election_s(nodes, FLOATING_ADDRESS_LEASE))
            }
        };
        Timed(
            endpoints_s
                .unwrap_or_default()
                .max(disconnected_s + RECONNECT_S),
        )
    }

    /// Returns `None` unless a change to kube-proxy shortens [`Self::new_requests`].
    fn kube_proxy(&self) -> Option<Finding> {
        let proxy = self.affected_kube_proxy()?;
        let (host, stuck) = (&proxy.host, Timed(proxy.stuck_s()));
        let (cause, detail, command) = match proxy.route {
            Route::Node(_) => (
                Cause::OneApiServer,
                format!(
                    "it connects to {host}, an address of the failed node; unless that address \
                     moves, no node updates its Services"
                ),
                None,
            ),
            Route::LocalProxy if cleaned_s(&self.forecasts.swimlet).is_ok() => return None,
            _ => (
                Cause::SlowPings,
                format!(
                    "it reaches the API servers through {host}, and notices a dead one only after \
                     {stuck}; until then, nodes keep sending requests to the lost pods"
                ),
                Some(proxy.shorten_pings()?),
            ),
        };
        let finding = self.finding("kube-proxy".to_owned(), BlastRadius::Services, |forecast| {
            Recovery::new(self.routes_updated(forecast), cause, &detail)
        });
        Some(Finding {
            change: Some(cause.change(true)),
            command,
            ..finding
        })
    }
}

/// Returns when the connections to all failed nodes are closed, or why some are not.
fn cleaned_s(forecast: &Forecast) -> Result<u64, &'static str> {
    let mut timelines = forecast.timelines.values();
    timelines.try_fold(0, |latest_s: u64, timeline| {
        Ok(latest_s.max(timeline.cleaned_s?))
    })
}
