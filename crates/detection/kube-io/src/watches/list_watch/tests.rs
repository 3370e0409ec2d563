use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use kube::client::Body;

use super::*;

#[derive(Deserialize)]
struct Object {
    version: String,
}

impl Watched for Object {
    fn resource_version(&self) -> &str {
        &self.version
    }
}

const LIST: &str = r#"{"metadata": {"resourceVersion": "5"}, "items": null}"#;
const ADDED: &str = r#"{"type": "ADDED", "object": {"version": "6"}}"#;
const GONE: &str = r#"{"type": "ERROR", "object": {"code": 410}}"#;
const FORBIDDEN: &str = r#"{"kind": "Status", "code": 403}"#;

/// Answers the requests with `bodies`, in order. Returns the requests and events up to the event
/// that follows the last answer, and the virtual time that passed.
async fn run(
    bodies: &[&str],
    configure: impl FnOnce(ListWatch) -> ListWatch,
) -> (Vec<String>, Duration) {
    let bodies: VecDeque<_> = bodies.iter().map(|body| body.as_bytes().to_vec()).collect();
    let shared = Arc::new(Mutex::new((bodies, Vec::new())));
    let script = Arc::clone(&shared);
    let server = tower::service_fn(move |request: http::Request<Body>| {
        let (bodies, log) = &mut *script.lock().unwrap();
        let query = request.uri().query().unwrap().split('&');
        let position =
            |pair: &&str| pair.starts_with("resourceVersion") || pair.starts_with("continue");
        log.push(format!(
            "GET {}",
            query.filter(position).collect::<String>()
        ));
        let response = http::Response::new(Body::from(bodies.pop_front().unwrap()));
        std::future::ready(Ok::<_, !>(response))
    });
    let collection = Collection::nodes(&kube::Client::new(server, "default"));
    let mut events = configure(ListWatch::new(collection, 1)).events::<Object>();
    let began = Instant::now();
    while !shared.lock().unwrap().0.is_empty() {
        let entry = match events.next().await.unwrap() {
            Event::ListStarted | Event::Alive => continue,
            Event::Page(items) => format!("page of {}", items.len()),
            Event::Listed => "listed".to_owned(),
            Event::Applied(_) | Event::Deleted(_) => "change".to_owned(),
            Event::Expired | Event::RolledBack => "expired".to_owned(),
            Event::Failed(it) if it.disconnected => "disconnected".to_owned(),
            Event::Failed(it) => format!("{} failed", it.verb),
        };
        shared.lock().unwrap().1.push(entry);
    }
    let log = shared.lock().unwrap().1.clone();
    (log, began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_failed_page_restarts_the_list() {
    let first = r#"{"metadata": {"continue": "x"}, "items": [{"version": "1"}]}"#;
    // JSON without `items` is not an empty list.
    let (log, _) = run(&[first, "{}", LIST], |watch| watch).await;
    let expected = "GET ,page of 1,GET continue=x,list failed,GET ,page of 0";
    assert_eq!(log.join(","), expected);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_is_cut_inside_an_event_resumes_after_the_last_whole_one() {
    let cut = format!("{ADDED}\n\n{}", &ADDED[..30]);
    let (log, _) = run(&[LIST, &cut, ADDED], |watch| watch).await;
    let expected = "GET resourceVersion=5,change,disconnected,GET resourceVersion=6";
    assert_eq!(log[3..].join(","), expected);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_expires_every_watch_is_not_listed_in_a_busy_loop() {
    let (log, took) = run(&[LIST, GONE, LIST], |watch| watch).await;
    assert_eq!(log[4..], ["expired", "GET ", "page of 0"]);
    assert!(took >= Duration::from_millis(500), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn an_optional_collection_is_listed_again_slowly_after_a_403() {
    const SLOW: Duration = Duration::from_secs(60);
    let optional = |watch: ListWatch| watch.when_unavailable(Backoff::new(SLOW, SLOW, 1));
    let (log, took) = run(&[LIST, FORBIDDEN, LIST], optional).await;
    assert_eq!(log[4..], ["watch failed", "GET ", "page of 0"]);
    assert!(took >= SLOW, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_long_outage_does_not_delay_the_return() {
    let mut bodies = vec![LIST];
    bodies.extend([&ADDED[..30]; 20]);
    let (_, took) = run(&bodies, |watch| watch).await;
    assert!(took < 20 * RECONNECT_DELAYS[1].mul_f64(1.5), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_lasts_from_an_older_list_until_the_server_has_caught_up() {
    let (older, opaque) = (LIST.replace('5', "3"), LIST.replace('5', "x"));
    let still_older = format!("{}\n{GONE}", ADDED.replace('6', "4"));
    for (bodies, expected) in [
        (vec![LIST, GONE, LIST], false),
        (vec![LIST, GONE, &opaque], false),
        (vec![LIST, GONE, &older], true),
        (vec![LIST, GONE, &older, &still_older, "{}"], true),
        (vec![LIST, GONE, &older, ADDED, ""], false),
        (vec![LIST, GONE, &older, GONE, LIST], false),
    ] {
        let flag = Arc::new(AtomicBool::new(false));
        run(&bodies, |watch| {
            watch.reporting_rollbacks(Arc::clone(&flag))
        })
        .await;
        assert_eq!(flag.load(Ordering::Relaxed), expected, "{bodies:?}");
    }
}

/// Scenario 24: a Retry-After of an hour must not leave the Node cache stale for an hour.
#[test]
fn retry_after_is_capped_below_the_cache_staleness_limit() {
    let fault = |asked: u32| Fault::Busy {
        code: 429,
        message: String::new(),
        after: Some(Duration::from_secs(asked.into())),
    };
    assert_eq!(least_delay(&fault(3)), Some(Duration::from_secs(3)));
    assert_eq!(least_delay(&fault(3_600)), Some(RETRY_AFTER_MAX));
    let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10), 1);
    let pause = backoff.next(least_delay(&fault(u32::MAX)));
    assert!(pause < STALE_AFTER, "{pause:?}");
}
