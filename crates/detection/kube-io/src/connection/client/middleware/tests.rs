use super::*;

fn response(code: u16, retry_after: Option<&str>, body: &str) -> Response<Body> {
    let mut response = Response::builder().status(code);
    if let Some(seconds) = retry_after {
        response = response.header(RETRY_AFTER, seconds);
    }
    response.body(Body::from(body.as_bytes().to_vec())).unwrap()
}

async fn status(response: Response<Body>) -> Status {
    let response = with_retry_after(response).await.unwrap();
    let body = response.into_body().collect_bytes().await.unwrap();
    serde_json::from_slice(&body).unwrap()
}

fn seconds(status: &Status) -> Option<u32> {
    status
        .details
        .as_ref()
        .map(|details| details.retry_after_seconds)
}

#[tokio::test]
async fn a_json_status_keeps_its_message_and_retry_delay() {
    let json = r#"{"kind":"Status","status":"Failure","message":"slow down","code":429,
        "reason":"TooManyRequests","details":{"name":"a","retryAfterSeconds":3}}"#;
    let status = status(response(429, None, json)).await;
    assert_eq!(seconds(&status), Some(3));
    assert_eq!(status.message, "slow down");
    assert_eq!(status.details.unwrap().name, "a");
}

#[tokio::test]
async fn retry_after_is_capped() {
    let status = status(response(503, Some("86400"), "<html>")).await;
    assert_eq!(seconds(&status), Some(120));
}

#[tokio::test]
async fn a_missing_or_date_retry_after_gives_no_delay() {
    assert_eq!(seconds(&status(response(500, None, "")).await), None);
    // Kubernetes never sends the header's date form.
    let date = "Wed, 21 Oct 2026 07:28:00 GMT";
    assert_eq!(seconds(&status(response(503, Some(date), "")).await), None);
}

/// Includes a cancelled request, and a status code that is not in `CODES`.
#[test]
fn each_request_is_counted_once() {
    let stats = ClientStats::default();
    let codes = [Some(200), None, Some(200), Some(418)];
    for response in codes.map(|code| code.map(|code| StatusCode::from_u16(code).unwrap())) {
        drop(RequestCounter {
            stats: &stats,
            code: response,
        });
    }
    let counter: Vec<_> = stats.requests().filter(|(_, count)| *count > 0).collect();
    assert_eq!(counter, [("200", 2), ("none", 1), ("other", 1)]);
}
