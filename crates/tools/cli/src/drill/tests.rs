//! Whole drills in virtual time, against a mock API server that plays an outage.

mod pods;
mod sockets;

use std::cell::RefCell;
use std::future::pending;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use axum::http::{Request, Response};
use kube::client::Body;
use serde_json::Value;

use super::pod::{Connection, Sample};
use super::timeline::Stage::{
    self, Endpoint, LastAnswer, NewRequests, NodeMark, OpenConnection, PodMark, WouldMark,
    WouldMarkNode,
};
use super::*;
use crate::mock_server::{self as server, ok, refusal};

const CUT_AFTER_S: f64 = 30.0;
const NEVER: f64 = 1e6;

/// What happens when, in seconds after the cut.
#[derive(Clone)]
struct Outage {
    would_mark_replicas: f64,
    would_mark_node: f64,
    /// In this period, nothing is stored and no leader watches, but the API server's cache answers.
    stall: Range<f64>,
    node: f64,
    pod: f64,
    endpoint: f64,
    /// The last failed request of each client.
    requests: [f64; 2],
    connection: f64,
    silences: [Range<f64>; 2],
    rebooted: f64,
    deleted: f64,
    /// When the pod of client `a` gets this status, and loses its log.
    client: (f64, &'static str),
    /// In this period, every nth API request hangs.
    hangs: (Range<f64>, usize),
}

/// Enforce mode without a node mark delay.
const ENFORCED: Outage = Outage {
    would_mark_replicas: NEVER,
    would_mark_node: NEVER,
    stall: 0.0..0.0,
    node: 5.0,
    pod: 5.6,
    endpoint: 6.2,
    requests: [6.8, 7.4],
    connection: 8.0,
    silences: [0.0..NEVER, 0.0..0.0],
    rebooted: NEVER,
    deleted: NEVER,
    client: (NEVER, ""),
    hangs: (0.0..0.0, 1),
};

#[derive(Debug)]
struct DrillResult {
    ending: Ending,
    timeline: Vec<Entry>,
    text: String,
}

impl Outage {
    fn respond(&self, path: &str, now: f64) -> Response<Vec<u8>> {
        let ready = |until: f64, then: &str| {
            let status = if now < until { "True" } else { then };
            json!([{ "type": "Ready", "status": status, "reason": "NodeStatusUnknown" }])
        };
        let is_stopped = now > self.client.0;
        ok(&match path.rsplit('/').next().unwrap() {
            "log" if is_stopped && path.ends_with("-1/log") => return refusal(400, "no container"),
            pod if is_stopped && pod.ends_with("-1") => {
                json!({ "status": serde_json::from_str::<Value>(self.client.1).unwrap() })
            }
            pod if pod.ends_with("-1") || pod.ends_with("-2") => {
                json!({ "status": { "phase": "Running" } })
            }
            "log" => json!(self.sample(usize::from(path.ends_with("-2/log")), now)),
            "swimlet-history" => json!({ "data": { "v1.json": self.history(now).to_string() } }),
            "endpointslices" => json!({ "items": [{ "endpoints": [
                { "nodeName": "a", "conditions": { "ready": true } },
                { "nodeName": "target", "conditions": { "ready": now < self.endpoint } },
            ] }] }),
            _ if now > self.deleted => return refusal(404, "not found"),
            "target" => json!({ "status": { "conditions": ready(self.node, "Unknown") } }),
            _ if now > self.rebooted => json!({ "status": { "phase": "Failed",
                "containerStatuses": [{ "state": { "terminated": { "exitCode": 255 } } }] } }),
            _ => {
                json!({ "status": { "phase": "Running", "conditions": ready(self.pod, "False") } })
            }
        })
    }

    /// The stored record, which also has an earlier incident of the node.
    fn history(&self, now: f64) -> Value {
        let stored_at = if self.stall.contains(&now) {
            self.stall.start
        } else {
            now
        };
        let ms = |at: f64| (at <= stored_at).then_some((at * 1_000.0) as u64);
        let first = ms(self.would_mark_replicas.min(self.would_mark_node));
        let mut incidents = vec![json!({ "node": "target", "began_ms": 1, "marked_ms": 900 })];
        incidents.extend(first.map(|first| {
            json!({ "node": "target", "began_ms": 2, "marked_ms": first,
                "node_marked_ms": ms(self.would_mark_node),
                "unwatched_ms": ms(self.stall.end).map_or(0, |end| end - (self.stall.start * 1_000.0) as u64) })
        }));
        json!({ "incidents": incidents })
    }

    /// The clients' clocks are hours apart.
    fn sample(&self, client: usize, now: f64) -> Sample {
        let (offset, now) = ([CUT_AFTER_S, 9_000.0][client], (now * 5.0).floor() / 5.0);
        let silence = self.silences.iter().find(|silence| silence.contains(&now));
        let has_failed = now > self.silences[0].start;
        Sample {
            now: offset + now,
            answered: offset + silence.map_or(now, |silence| silence.start),
            failed: if has_failed {
                offset + self.requests[client].min(now - 0.9)
            } else {
                0.0
            },
            connection: match now < self.connection {
                true => Connection::Open,
                false => Connection::Recovered(offset + self.connection),
            },
        }
    }

    async fn drill(self) -> Result<DrillResult> {
        let (start, (period, nth)) = (Instant::now(), self.hangs.clone());
        let now = move || start.elapsed().as_secs_f64() - CUT_AFTER_S;
        let cluster = server::cluster(move |request, _| self.respond(request.uri.path(), now()));
        let cluster = hanging(cluster, move |count| {
            period.contains(&now()) && count % nth == 0
        });
        let [command, _] = commands();
        let flags = command.get_matches_from(["drill", "target", "--timeout=150"]);
        let options = Options::parse(&flags).unwrap();
        let text = RefCell::new(String::new());
        let show = |page: Page| text.borrow_mut().push_str(&page.plain());
        let (ending, timeline) =
            measure(&mut workload(&cluster), &options, pending::<()>(), show).await?;
        let text = text.take();
        let ends = timeline.iter().map(|entry| entry.seconds.unwrap_or(NEVER));
        assert!(ends.is_sorted(), "{timeline:#?}");
        assert!(text.contains(&rows(&timeline).plain()), "{text}");
        Ok(DrillResult {
            ending,
            timeline,
            text,
        })
    }
}

/// Never answers the requests whose number `hangs` selects.
fn hanging(cluster: Cluster, hangs: impl Fn(usize) -> bool + Send + 'static) -> Cluster {
    let (inner, mut count) = (cluster.client.clone(), 0);
    let service = tower::service_fn(move |request: Request<Body>| {
        count += 1;
        let (inner, hangs) = (inner.clone(), hangs(count));
        async move {
            if hangs {
                pending::<()>().await;
            }
            inner.send(request).await
        }
    });
    Cluster {
        client: kube::Client::new(service, "default"),
        ..cluster
    }
}

fn workload(cluster: &Cluster) -> Workload<'_> {
    let agent = |node| {
        let resources =
            json!({ "requests": { "cpu": "50m" }, "limits": { "cpu": "1", "memory": "1Gi" } });
        let agent = json!({ "nodeName": node, "priorityClassName": "system-node-critical",
            "tolerations": [{ "key": "dedicated" }],
            "containers": [{ "name": "swimlet", "resources": resources }] });
        serde_json::from_value(agent).unwrap()
    };
    Workload::new(cluster, ["target", "a", "b"].map(agent).into())
}

impl DrillResult {
    #[track_caller]
    fn assert_times(&self, stage: Stage, expected: &[f64], tolerance: f64) {
        let entries = self.timeline.iter().filter(|entry| entry.stage == stage);
        let times = Vec::from_iter(entries.filter_map(|entry| entry.seconds));
        let agree = times
            .iter()
            .zip(expected)
            .all(|(time, expected)| (time - expected).abs() <= tolerance);
        assert!(
            agree && times.len() == expected.len(),
            "{stage:?}: {}",
            self.text
        );
    }

    /// Also checks that each link leads to a page and a heading of the manual.
    fn slow(&self, is_control_plane: bool) -> Vec<Stage> {
        let slow = causes::of(&self.timeline, is_control_plane);
        for link in slow.iter().map(|slow| &slow.link) {
            let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
            let page =
                std::fs::read_to_string(format!("{}/../../../{page}", env!("CARGO_MANIFEST_DIR")));
            let page = page
                .unwrap()
                .to_lowercase()
                .replace('\'', "")
                .replace(' ', "-");
            assert!(page.contains(&format!("#-{anchor}")), "{link}");
        }
        slow.iter().map(|slow| slow.stage).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn every_stage_is_timed_even_if_a_third_of_the_api_requests_hang() {
    for (hangs, tolerance) in [(0.0..0.0, 0.35), (0.0..NEVER, 0.9)] {
        let outcome = Outage {
            hangs: (hangs, 3),
            ..ENFORCED
        }
        .drill()
        .await
        .unwrap();
        assert_eq!(outcome.ending, Ending::Complete);
        outcome.assert_times(LastAnswer, &[0.0], 0.0);
        outcome.assert_times(WouldMark, &[], 0.0);
        outcome.assert_times(NodeMark, &[5.0], tolerance);
        outcome.assert_times(PodMark, &[5.6], tolerance);
        outcome.assert_times(Endpoint, &[6.2], tolerance);
        outcome.assert_times(NewRequests, &[6.8, 7.4], 0.15);
        outcome.assert_times(OpenConnection, &[8.0, 8.0], 0.15);
        assert_eq!(outcome.slow(true), []);
    }
}

#[tokio::test(start_paused = true)]
async fn with_default_settings_both_steps_are_timed_and_nothing_is_slow() {
    let outage = Outage {
        pod: 3.0,
        endpoint: 3.2,
        requests: [3.6, 4.0],
        connection: 7.0,
        node: 41.0,
        ..ENFORCED
    };
    let outcome = outage.drill().await.unwrap();
    assert_eq!(outcome.ending, Ending::Complete);
    outcome.assert_times(PodMark, &[3.0], 0.35);
    outcome.assert_times(NodeMark, &[41.0], 0.35);
    assert_eq!(outcome.slow(false), []);
}

/// [`Outage::drill`] checks that the text and the JSON output have the same order.
#[tokio::test(start_paused = true)]
async fn the_timeline_is_in_order_of_time() {
    let outage = Outage {
        node: 10.0,
        requests: [9.0, 7.0],
        ..ENFORCED
    };
    let timeline = outage.drill().await.unwrap().timeline;
    let order = timeline.iter().map(|entry| entry.stage);
    let expected = [
        LastAnswer,
        PodMark,
        Endpoint,
        NewRequests,
        OpenConnection,
        OpenConnection,
        NewRequests,
        NodeMark,
    ];
    assert_eq!(Vec::from_iter(order), expected);
}

#[tokio::test(start_paused = true)]
async fn a_stall_before_the_first_mark_leaves_the_stages_unmeasured() {
    let outage = Outage {
        hangs: (3.0..90.0, 1),
        node: 100.0,
        pod: 95.0,
        endpoint: 96.0,
        requests: [97.0; 2],
        ..ENFORCED
    };
    assert_eq!(outage.drill().await.unwrap().slow(true), [Stage::Unwatched]);
}

#[tokio::test(start_paused = true)]
async fn marks_during_an_api_outage_get_a_range_and_blame_no_detection() {
    let outcome = Outage {
        hangs: (0.0..16.0, 1),
        ..ENFORCED
    }
    .drill()
    .await
    .unwrap();
    assert!(
        outcome.text.contains(" 0 to 16 s  its replica is NotReady"),
        "{}",
        outcome.text
    );
    outcome.assert_times(NewRequests, &[6.8, 7.4], 0.15);
    assert_eq!(outcome.slow(true), [Endpoint]);
}

#[tokio::test(start_paused = true)]
async fn observe_mode_shows_kubernetes_beside_what_swimlet_would_have_done() {
    let mut outage = Outage {
        node: 50.0,
        pod: 50.0,
        endpoint: 50.0,
        requests: [51.0; 2],
        connection: NEVER,
        ..ENFORCED
    };
    assert_eq!(
        outage.clone().drill().await.unwrap().slow(false),
        [NodeMark, OpenConnection]
    );
    outage.would_mark_node = 5.0;
    let without_delay = outage.clone().drill().await.unwrap();
    without_delay.assert_times(WouldMark, &[5.0], 0.35);
    without_delay.assert_times(WouldMarkNode, &[5.0], 0.35);
    assert!(!without_delay.text.contains("the replicas"));

    (outage.would_mark_replicas, outage.would_mark_node) = (2.2, 40.0);
    let outcome = outage.drill().await.unwrap();
    assert_eq!(outcome.ending, Ending::Complete);
    outcome.assert_times(WouldMark, &[2.2], 0.35);
    outcome.assert_times(WouldMarkNode, &[40.0], 0.35);
    let mut entries = outcome.timeline.iter();
    assert!(
        entries.all(|entry| entry.uncertainty_s() < 0.5),
        "{outcome:#?}"
    );
    outcome.assert_times(NodeMark, &[50.0], 0.35);
    assert!(
        outcome
            .text
            .contains("over 70 s  a: the open connection still hangs"),
        "{}",
        outcome.text
    );
    assert_eq!(outcome.slow(false), [PodMark, OpenConnection]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_api_server_changes_no_recorded_time_and_gets_no_other_stage_blamed() {
    let outage = Outage {
        would_mark_replicas: 6.7,
        stall: 5.0..90.0,
        node: 110.0,
        pod: 110.0,
        endpoint: 120.0,
        requests: [121.0; 2],
        connection: NEVER,
        ..ENFORCED
    };
    let outcome = outage.drill().await.unwrap();
    outcome.assert_times(WouldMark, &[6.7], 0.0);
    assert_eq!(outcome.slow(false), [Stage::Unwatched]);
    assert!(
        outcome.text.contains("are not measured"),
        "{}",
        outcome.text
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_stage_that_took_the_time_is_named() {
    let late = Outage {
        requests: [6.8, 41.0],
        ..ENFORCED
    };
    let outcome = late.clone().drill().await.unwrap();
    for is_control_plane in [false, true] {
        let slow = json!(causes::of(&outcome.timeline, is_control_plane));
        assert_eq!(
            slow.to_string().contains("Shorten its pings"),
            is_control_plane
        );
    }
    for (stage, outage) in [
        (NewRequests, late.clone()),
        (
            Endpoint,
            Outage {
                endpoint: 40.0,
                ..late.clone()
            },
        ),
        (
            PodMark,
            Outage {
                pod: 40.0,
                endpoint: 40.0,
                ..late
            },
        ),
        (
            NodeMark,
            Outage {
                node: 50.0,
                ..ENFORCED
            },
        ),
        (
            OpenConnection,
            Outage {
                node: 40.0,
                connection: 42.0,
                ..ENFORCED
            },
        ),
    ] {
        assert_eq!(outage.drill().await.unwrap().slow(false), [stage]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_brief_silence_before_the_cut_does_not_start_the_clock() {
    let outcome = Outage {
        silences: [0.0..NEVER, -15.0..-11.0],
        ..ENFORCED
    }
    .drill()
    .await
    .unwrap();
    assert!(
        outcome.text.contains("it answers again"),
        "{}",
        outcome.text
    );
    outcome.assert_times(NodeMark, &[5.0], 0.35);
}

#[tokio::test(start_paused = true)]
async fn a_drill_that_cannot_finish_reports_what_it_saw() {
    let stuck = Outage {
        endpoint: NEVER,
        requests: [NEVER; 2],
        ..ENFORCED
    };
    for (ending, outage) in [
        (Ending::TimedOut, stuck.clone()),
        (
            Ending::NodeRuns,
            Outage {
                silences: [0.0..20.0, 0.0..0.0],
                ..stuck.clone()
            },
        ),
        (
            Ending::NodeRuns,
            Outage {
                pod: NEVER,
                rebooted: 20.0,
                ..stuck
            },
        ),
    ] {
        let outcome = outage.drill().await.unwrap();
        assert_eq!(outcome.ending, ending);
        outcome.assert_times(NodeMark, &[5.0], 0.35);
        outcome.assert_times(NewRequests, &[], 0.0);
        assert!(
            outcome
                .text
                .contains("its endpoint was still in the Service"),
            "{}",
            outcome.text
        );
    }
    let outcome = Outage {
        hangs: (0.0..NEVER, 1),
        ..ENFORCED
    }
    .drill()
    .await
    .unwrap();
    assert!(
        outcome.timeline.is_empty() && outcome.text.contains("cannot read"),
        "{outcome:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_deleted_node_counts_as_marked() {
    let outcome = Outage {
        deleted: 4.0,
        ..ENFORCED
    }
    .drill()
    .await
    .unwrap();
    assert_eq!(outcome.ending, Ending::Complete);
    outcome.assert_times(NodeMark, &[4.0], 0.35);
}

#[tokio::test(start_paused = true)]
async fn no_cut_is_requested_while_the_service_or_the_node_is_unhealthy() {
    let healthy = Outage {
        connection: NEVER,
        ..ENFORCED
    };
    for (words, outage) in [
        (
            "is not ready",
            Outage {
                node: -NEVER,
                ..healthy.clone()
            },
        ),
        (
            "does not reach",
            Outage {
                silences: [-NEVER..0.0, 0.0..0.0],
                requests: [NEVER; 2],
                ..healthy
            },
        ),
    ] {
        let error = outage.drill().await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[tokio::test]
async fn a_pod_that_cannot_start_is_explained() {
    let status =
        |phase, state: Value| json!({ "phase": phase, "containerStatuses": [{ "state": state }] });
    for (status, words) in [
        (
            status(
                "Pending",
                json!({ "waiting": { "reason": "ImagePullBackOff", "message": "denied" } }),
            ),
            "ImagePullBackOff: denied",
        ),
        (
            status(
                "Failed",
                json!({ "terminated": { "reason": "Error", "exitCode": 64 } }),
            ),
            "too old",
        ),
        (
            json!({ "phase": "Failed", "reason": "OutOfpods", "message": "full" }),
            "OutOfpods: full",
        ),
    ] {
        let cluster = server::cluster(move |_, _| ok(&json!({ "status": status })));
        let error = workload(&cluster)
            .pending(Instant::now())
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(words) && error.contains("on target"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn removal_outlasts_dead_connections_and_reports_a_failure() {
    let deleted = Arc::new(Mutex::new(0));
    let counter = Arc::clone(&deleted);
    let cluster = server::cluster(move |request, _| {
        *counter.lock().unwrap() += usize::from(request.method == "DELETE");
        ok(&json!({}))
    });
    workload(&hanging(cluster, |count| count < 20))
        .remove()
        .await
        .unwrap();
    assert_eq!(*deleted.lock().unwrap(), 4);
    let refusing = server::cluster(|_, _| refusal(500, "webhook is down"));
    let error = workload(&refusing).remove().await.unwrap_err().to_string();
    assert!(error.contains("webhook is down"), "{error}");
}
