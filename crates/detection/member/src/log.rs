//! Log lines for mesh events. They identify members by name, never by key.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use swimlet_mesh::{Event, Mesh};
use swimlet_protocol::{Finding, MemberKey, MemberState, Moment, PortAnswer, Role};
use tracing::{debug, info, warn};

use crate::log_limiter::LogLimiter;

/// Missed probes of one member are logged once in this time, which is much longer than it takes
/// to detect a failure.
const MISS_LOGGED_EVERY: Duration = Duration::from_secs(60);
/// Members whose last logged miss is remembered. A member probes about ten others, and their
/// replacements when they fail. Misses beyond this bound are counted in the next line.
const MISSED_MEMBERS_MAX: usize = 64;

/// A member's name, looked up only when a line is printed. An aggregator is named after its
/// node, like the agent there, so it is shown as `aggregator/NAME`.
pub(super) struct Name<'a>(pub(super) &'a Mesh, pub(super) MemberKey);

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(mesh, key) = *self;
        match mesh.member(key).map(|member| member.record) {
            _ if key == mesh.key() => f.write_str("(self)"),
            Some(record) if record.role == Role::Aggregator => {
                write!(f, "aggregator/{}", record.name)
            }
            Some(record) => write!(f, "{}", record.name),
            None => f.write_str("(unknown)"),
        }
    }
}

/// Logs the mesh events of one member.
pub(super) struct MeshLog {
    role: Role,
    misses: Misses,
}

impl MeshLog {
    pub(super) fn new(role: Role) -> Self {
        let misses = Misses::default();
        Self { role, misses }
    }

    pub(super) fn event(&mut self, now: Moment, mesh: &Mesh, event: &Event) {
        let name = |key: &MemberKey| Name(mesh, *key);
        match event {
            Event::Joined { key, record } => {
                let (role, generation) = (record.role.as_str(), record.generation.0);
                if self.logs_membership() {
                    info!(member = %name(key), role, generation, "member joined");
                } else {
                    debug!(member = %name(key), role, generation, "member joined");
                }
            }
            Event::StateChanged { key, from, to, by } => {
                let (member, text) = (name(key), state_message(*to));
                let reported_by = name(&by.unwrap_or_else(|| mesh.key()));
                if self.logs_membership() {
                    info!(%member, previous_state = %from, %reported_by, "{text}");
                } else {
                    debug!(%member, previous_state = %from, %reported_by, "{text}");
                }
            }
            Event::Missed {
                subject,
                silent,
                in_row,
            } => {
                let (member, silent_ms) = (name(subject), silent.as_millis());
                match self.misses.due(now, *subject) {
                    Some(suppressed) => {
                        let suppressed_others = self.misses.take_untracked();
                        info!(%member, silent_ms, suppressed, suppressed_others, "member did not respond to a probe");
                    }
                    None => debug!(%member, silent_ms, in_row, "member missed another probe"),
                }
            }
            Event::Refuted { incarnation } => warn!(
                incarnation = incarnation.0,
                "peers suspected this member; it refuted the suspicion"
            ),
            Event::NameCollision { key } => warn!(
                member = %name(key),
                "rejected a new member whose name has the same hash as this member; rename one"
            ),
            Event::AddressConflict {
                before,
                now,
                address,
            } => debug!(
                %address, member = %name(now), previous_member = %name(before),
                "two members advertise the same address"
            ),
            Event::Suspended { late } => {
                debug!(late_ms = late.as_millis(), "this process was stalled");
            }
            Event::Claim(claim) => debug!(
                member = %name(&claim.subject),
                reported_by = %name(&claim.accuser),
                failed = matches!(claim.finding, Finding::Missed { .. }),
                "received a probe report"
            ),
            Event::Remembered { record, state, .. } => {
                debug!(member = %record.name, %state, "learned of a member from a state sync");
            }
            // `Left` repeats a state change, a forgotten member has no name any more, and every
            // agent sends a self-report every 10 s.
            Event::Left { .. } | Event::Forgotten { .. } | Event::Report(_) => {}
        }
    }

    /// Every member learns of every membership change. Only aggregators log them at level info,
    /// or a rollout would put the same lines into thousands of logs.
    fn logs_membership(&self) -> bool {
        self.role == Role::Aggregator
    }
}

const fn state_message(state: MemberState) -> &'static str {
    match state {
        MemberState::Alive => "member is alive again",
        MemberState::Suspect => "member is suspected",
        MemberState::Down => "member is down",
        MemberState::Left => "member left gracefully",
    }
}

/// The result of a kubelet port check, as a log field.
pub(super) const fn port_result(answer: PortAnswer) -> &'static str {
    match answer {
        PortAnswer::Tls { names_node: true } => "responded",
        PortAnswer::Tls { names_node: false } => "responded; certificate does not name the node",
        PortAnswer::Accepts => "connected, no TLS response",
        PortAnswer::Refuses => "connection refused",
        PortAnswer::Silent => "timed out",
        PortAnswer::Untried => "skipped",
    }
}

/// Limits missed probes to one line per member in [`MISS_LOGGED_EVERY`].
#[derive(Debug, Default)]
struct Misses {
    logged: BTreeMap<MemberKey, LogLimiter>,
    /// Suppressed misses of members that are not in `logged`.
    untracked: u64,
}

impl Misses {
    /// If this miss is to be logged: how many of this member's misses were suppressed since its
    /// last line.
    fn due(&mut self, now: Moment, member: MemberKey) -> Option<u64> {
        if self.logged.len() >= MISSED_MEMBERS_MAX && !self.logged.contains_key(&member) {
            let expired = self.logged.extract_if(.., |_, it| !it.is_limiting(now));
            self.untracked += expired.map(|(_, it)| it.suppressed()).sum::<u64>();
            if self.logged.len() >= MISSED_MEMBERS_MAX {
                self.untracked += 1;
                return None;
            }
        }
        let new = LogLimiter::new(MISS_LOGGED_EVERY);
        self.logged.entry(member).or_insert(new).due(now)
    }

    fn take_untracked(&mut self) -> Option<u64> {
        Some(std::mem::take(&mut self.untracked)).filter(|&count| count > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swimlet_mesh::{Commons, Roster};
    use swimlet_protocol::MemberRecord;
    use swimlet_protocol::{ClusterId, Generation, Zone};

    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_micros(seconds * 1_000_000)
    }

    /// One failed node must not produce ten lines, nor hide a second node or a later failure.
    #[test]
    fn repeated_misses_of_one_member_are_one_line() {
        let mut misses = Misses::default();
        let lines: Vec<u64> = (0..10)
            .filter_map(|second| misses.due(at(second), MemberKey(1)))
            .collect();
        assert_eq!(lines, [0]);
        assert_eq!(misses.due(at(10), MemberKey(2)), Some(0));
        assert_eq!(misses.due(at(59), MemberKey(1)), None);
        assert_eq!(misses.due(at(60), MemberKey(1)), Some(10));
        assert_eq!(misses.take_untracked(), None);
    }

    /// The limit matters when a whole zone fails.
    #[test]
    fn remembered_misses_are_bounded_and_the_rest_is_counted() {
        let mut misses = Misses::default();
        let lines = (0..1_000).filter_map(|key| misses.due(at(0), MemberKey(key)));
        assert_eq!(lines.count(), MISSED_MEMBERS_MAX);
        assert_eq!(misses.logged.len(), MISSED_MEMBERS_MAX);
        assert_eq!(misses.due(at(1), MemberKey(0)), None);
        assert_eq!(misses.due(at(60), MemberKey(999)), Some(0));
        assert_eq!(misses.take_untracked(), Some(936 + 1));
        assert_eq!(misses.logged.len(), 1);
    }

    /// Operators search the log by node name.
    #[test]
    fn members_are_logged_by_name() {
        let cluster: ClusterId = "test".parse().unwrap();
        let record = |role, name: &str, host: u8| MemberRecord {
            role,
            name: name.parse().unwrap(),
            generation: Generation(1),
            zone: Zone::default(),
            addresses: vec![([10, 0, 0, host], 10_270).into()].try_into().unwrap(),
            kubelet_port: 10_250,
        };
        let records = [
            record(Role::Agent, "n1", 1),
            record(Role::Agent, "n2", 2),
            record(Role::Aggregator, "n2", 3),
        ];
        let keys = records.each_ref().map(|record| record.key(&cluster));
        let config = swimlet_mesh::Config {
            cluster: cluster.clone(),
            me: records[0].clone(),
            seed: 1,
            seeds: Vec::new(),
            peers: Vec::new(),
        };
        let roster = Roster::new(&cluster, &Commons::default(), records.map(Arc::new));
        let mesh = Mesh::with_members(at(0), config, &roster);
        let names = keys.map(|key| Name(&mesh, key).to_string());
        assert_eq!(names, ["(self)", "n2", "aggregator/n2"]);
        assert_eq!(Name(&mesh, MemberKey(7)).to_string(), "(unknown)");
    }
}
