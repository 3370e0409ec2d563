//! Reads the API server's audit log, to check which client sent which request.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Value, json};

/// The stage that is logged before a request is handled.
const ARRIVAL: &str = "RequestReceived";
/// How long after its arrival a write is waited for. An API server that was killed never answers.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);

/// How far a request had come when its event was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum AuditStage {
    /// The headers of a long answer, such as a watch, were sent.
    ResponseStarted,
    /// The request was answered; a watch has ended.
    ResponseComplete,
    /// The handler panicked.
    Panic,
}

/// One event of the audit log.
#[derive(Clone, Debug)]
pub struct AuditEvent {
    /// How far the request had come.
    pub stage: AuditStage,
    /// When the API server received the request.
    pub received: jiff::Timestamp,
    /// When the request reached its stage.
    pub reached_stage: jiff::Timestamp,
    /// Who asked, for instance `system:node:a`.
    pub user: String,
    /// The `User-Agent` that the client reported.
    pub user_agent: String,
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, ...
    pub verb: String,
    /// The request's path and query.
    pub uri: String,
    /// The plural name of the resource; empty for paths such as `/readyz`.
    pub resource: String,
    /// For instance `status`; empty if none.
    pub subresource: String,
    /// Empty for what has no namespace.
    pub namespace: String,
    /// Empty for collections.
    pub name: String,
    /// The HTTP status.
    pub code: u16,
    /// The request's body, for `nodes/status`, `pods/status`, leases and events.
    pub request: Option<Value>,
    /// The answer's body, for the same.
    pub response: Option<Value>,
}

/// The audit policy: metadata for every request, and with `bodies` the bodies of the product's writes.
///
/// With `bodies`, writes to Nodes and pods are also logged on arrival, so that [`Log`] can wait for them.
pub(crate) fn policy(bodies: bool) -> Value {
    let writes = |level: &str, omit: &[&str], resources: Value| {
        json!({
            "level": level,
            "omitStages": omit,
            "verbs": ["create", "update", "patch", "delete", "deletecollection"],
            "resources": resources,
        })
    };
    let core = |resources: &[&str]| json!([{"group": "", "resources": resources}]);
    let others = json!([
        {"group": "", "resources": ["events"]},
        {"group": "events.k8s.io", "resources": ["events"]},
        {"group": "coordination.k8s.io", "resources": ["leases"]},
    ]);
    let mut rules = Vec::new();
    if bodies {
        rules.extend([
            writes(
                "RequestResponse",
                &[],
                core(&["nodes/status", "pods/status"]),
            ),
            writes("Metadata", &[], core(&["nodes", "pods"])),
            writes("RequestResponse", &[ARRIVAL], others),
        ]);
    }
    rules.push(json!({"level": "Metadata", "omitStages": [ARRIVAL]}));
    json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitManagedFields": true,
        "rules": rules,
    })
}

/// One API server's audit log. Each line is parsed once, because tests poll it.
pub(crate) struct Log {
    path: PathBuf,
    /// How many bytes of the file `events` come from.
    offset: u64,
    events: Vec<AuditEvent>,
    /// The arrival times of requests that have no response yet, by audit ID.
    in_flight: BTreeMap<String, jiff::Timestamp>,
}

impl Log {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path,
            offset: 0,
            events: Vec::new(),
            in_flight: BTreeMap::new(),
        }
    }

    /// The events so far, in the order they were written.
    ///
    /// Other clients see a write before its response is logged, so this waits for the writes in flight.
    pub(crate) fn events(&mut self) -> Result<&[AuditEvent]> {
        self.events_with(|| std::thread::sleep(POLL))
    }

    /// The same; `pause` runs between two reads of the file.
    fn events_with(&mut self, mut pause: impl FnMut()) -> Result<&[AuditEvent]> {
        self.read()?;
        for (id, received) in self.in_flight.clone() {
            while self.in_flight.contains_key(&id)
                && jiff::Timestamp::now() < received + IN_FLIGHT_MAX
            {
                pause();
                self.read()?;
            }
        }
        Ok(&self.events)
    }

    fn read(&mut self) -> Result<()> {
        let mut new = Vec::new();
        let read = File::open(&self.path).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.offset))?;
            file.read_to_end(&mut new)
        });
        read.with_context(|| format!("cannot read {}", self.path.display()))?;
        // The last line may be half written; it ends with a newline once it is whole.
        let lines = new.split_inclusive(|byte| *byte == b'\n');
        for line in lines.filter(|line| line.ends_with(b"\n")) {
            let event: Line = serde_json::from_slice(line).with_context(|| {
                format!("not an audit event: {}", String::from_utf8_lossy(line))
            })?;
            if event.stage == ARRIVAL {
                let received = event.received()?;
                self.in_flight.insert(event.id, received);
            } else {
                self.in_flight.remove(&event.id);
                self.events.push(event.try_into()?);
            }
            self.offset += line.len() as u64;
        }
        Ok(())
    }
}

/// audit.k8s.io/v1 Event, as far as it is used here.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Line {
    #[serde(rename = "auditID")]
    id: String,
    stage: Value,
    verb: String,
    #[serde(rename = "requestURI")]
    request_uri: String,
    user: User,
    #[serde(default)]
    user_agent: String,
    #[serde(default)]
    object_ref: ObjectRef,
    #[serde(default)]
    response_status: Status,
    request_object: Option<Value>,
    response_object: Option<Value>,
    request_received_timestamp: String,
    stage_timestamp: String,
}

impl Line {
    fn received(&self) -> Result<jiff::Timestamp> {
        let received = self.request_received_timestamp.parse();
        received.context("an audit event without a time")
    }
}

#[derive(Deserialize)]
struct User {
    #[serde(default)]
    username: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectRef {
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    code: u16,
}

impl TryFrom<Line> for AuditEvent {
    type Error = anyhow::Error;

    fn try_from(line: Line) -> Result<Self> {
        Ok(Self {
            received: line.received()?,
            reached_stage: line.stage_timestamp.parse()?,
            stage: serde_json::from_value(line.stage)?,
            user: line.user.username,
            user_agent: line.user_agent,
            verb: line.verb,
            uri: line.request_uri,
            resource: line.object_ref.resource,
            subresource: line.object_ref.subresource,
            namespace: line.object_ref.namespace,
            name: line.object_ref.name,
            code: line.response_status.code,
            request: line.request_object,
            response: line.response_object,
        })
    }
}

#[cfg(test)]
mod tests;
