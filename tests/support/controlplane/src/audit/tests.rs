use std::fs;
use std::io::Write;

use temp_dir::TempDir;

use super::*;

const EVENT: &str = r#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","level":"RequestResponse","auditID":"1",
"stage":"ResponseComplete","requestURI":"/api/v1/nodes/a/status","verb":"patch","user":{"username":"admin","groups":
["system:masters"]},"sourceIPs":["127.0.0.1"],"userAgent":"rig","objectRef":{"resource":"nodes","name":"a","apiVersion":
"v1","subresource":"status"},"responseStatus":{"metadata":{},"code":409},"requestObject":{"status":{}},
"requestReceivedTimestamp":"2026-01-02T03:04:05.678901Z","stageTimestamp":"2026-01-02T03:04:05.679000Z"}"#;

fn read_text(text: &str) -> Result<Vec<AuditEvent>> {
    let folder = TempDir::new().unwrap();
    let path = folder.child("audit.log");
    fs::write(&path, text)?;
    Log::new(path).events().map(<[_]>::to_vec)
}

/// Guards a poll: the half line is read when it is whole, and no line is read twice.
#[test]
fn a_growing_log_is_read_in_parts() {
    let folder = TempDir::new().unwrap();
    let path = folder.child("audit.log");
    let line = EVENT.replace('\n', "") + "\n";
    let mut log = Log::new(path.clone());
    let counts = [100, line.len() + 100, 2 * line.len()].map(|length| {
        fs::write(&path, &line.repeat(2)[..length]).unwrap();
        log.events().unwrap().len()
    });
    assert_eq!(counts, [0, 1, 2]);
}

/// A test that saw a write through the API must find it in the log.
#[test]
fn a_write_in_flight_is_waited_for() {
    let folder = TempDir::new().unwrap();
    let path = folder.child("audit.log");
    // A future arrival keeps the wait from ending on a stalled machine.
    let received = jiff::Timestamp::now() + Duration::from_secs(60);
    let response = EVENT.replace('\n', "") + "\n";
    let response = response.replace("2026-01-02T03:04:05.678901Z", &received.to_string());
    fs::write(&path, response.replace("ResponseComplete", ARRIVAL)).unwrap();
    let mut file = File::options().append(true).open(&path).unwrap();
    let respond = || file.write_all(response.as_bytes()).unwrap();
    let events = Log::new(path).events_with(respond).unwrap().to_vec();
    let stages: Vec<_> = events.iter().map(|event| event.stage).collect();
    assert_eq!(stages, [AuditStage::ResponseComplete]);
}

#[test]
fn an_old_write_without_a_response_is_left_out() {
    let arrival = EVENT.replace('\n', "").replace("ResponseComplete", ARRIVAL);
    let arrival = arrival.replace("2026-", "2000-") + "\n";
    assert!(read_text(&arrival).unwrap().is_empty());
}

/// Guards against a log that silently proves nothing.
#[test]
fn a_line_that_is_no_event_is_an_error() {
    assert!(read_text("{}\n").is_err());
}
