//! Distinguishes a host whose firewall rejects packets from a silent host.
//!
//! Linux sends each peer a burst of six ICMP errors and then one per second (`icmp_ratelimit`).
//! Mesh packets use up most of those, so most port checks of a rejecting host time out. A timeout
//! therefore counts as a refusal if the host has sent an ICMP error since the port stopped
//! answering.
//!
//! Earlier errors do not count, because a host without an agent sends them too, and may then fail.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::{Moment, PortAnswer};
use swimlet_roles::BASELINE_PORTS_MAX;

/// How long one ICMP error shows that the host runs: twice the default interval between two.
const SIGN_OF_LIFE: Duration = Duration::from_secs(2);
/// How long a rejection counts if the port used to answer. Other traffic, such as an overlay
/// network's, can use up all further errors. It is longer than Kubernetes' default grace period, which
/// swimlet never undercuts for a live host.
const NEW_FIREWALL_RULE: Duration = Duration::from_secs(60);
/// An error that is read this soon after a check started may have been sent before it.
const IN_FLIGHT: Duration = Duration::from_millis(250);
/// Failed checks that are further apart than this belong to separate outages. The judge's slowest
/// rounds are 10 s apart.
const OUTAGE_GAP: Duration = Duration::from_secs(15);

/// A finished port check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    pub(super) port: SocketAddr,
    pub(super) started: Moment,
    pub(super) answer: PortAnswer,
    /// Whether the answer is an ICMP error from the host.
    pub(super) rejected: bool,
    /// Whether the kubelet answered at this port recently.
    pub(super) in_baseline: bool,
    /// When the host last answered a mesh packet with an ICMP error.
    pub(super) mesh_icmp_error: Option<Moment>,
}

/// The ports whose checks currently time out or are rejected; at most [`PORTS_MAX`].
#[derive(Debug, Default)]
pub(super) struct Rejections(BTreeMap<SocketAddr, Outage>);

#[derive(Debug)]
struct Outage {
    /// When the first failed check started.
    since: Moment,
    last_check: Moment,
    /// Timeouts before this moment count as refusals.
    refuses_until: Moment,
}

impl Outage {
    fn is_current(&self, now: Moment) -> bool {
        now < self.refuses_until || now.since(self.last_check) <= OUTAGE_GAP
    }
}

impl Rejections {
    /// Records a check and returns its answer, with a timeout at a rejecting host as a refusal.
    pub(super) fn correct(&mut self, now: Moment, check: &Check) -> PortAnswer {
        if check.answer == PortAnswer::Untried {
            return check.answer;
        }
        let previous = self.0.remove(&check.port).filter(|it| it.is_current(now));
        if check.answer != PortAnswer::Silent && !check.rejected {
            return check.answer;
        }
        let mut outage = previous.unwrap_or(Outage {
            since: check.started,
            last_check: now,
            refuses_until: Moment::ORIGIN,
        });
        outage.last_check = now;
        let error = check.rejected.then_some(now).or(check.mesh_icmp_error);
        if let Some(at) = error.filter(|at| *at >= outage.since) {
            let is_certain = check.rejected || at >= outage.since + IN_FLIGHT;
            // A port that was always rejected must not delay the detection of a crash by a minute.
            let lasts = if is_certain && check.in_baseline {
                NEW_FIREWALL_RULE
            } else {
                SIGN_OF_LIFE
            };
            outage.refuses_until = outage.refuses_until.max(at + lasts);
        }
        let refuses = now < outage.refuses_until;
        if self.0.len() < BASELINE_PORTS_MAX {
            self.0.insert(check.port, outage);
        }
        if refuses {
            PortAnswer::Refuses
        } else {
            check.answer
        }
    }

    /// Drops the entries that have expired.
    pub(super) fn expire(&mut self, now: Moment) {
        self.0.retain(|_, outage| outage.is_current(now));
    }
}

#[cfg(test)]
mod tests {
    use PortAnswer::{Accepts, Refuses, Silent, Untried};

    use super::*;

    const PORT: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V6(std::net::Ipv6Addr::LOCALHOST), 1);

    fn at(millis: u64) -> Moment {
        Moment::from_micros(millis * 1_000)
    }

    /// A check of a port in the baseline that starts at `started` and times out.
    fn timeout(started: u64, mesh_icmp_error: Option<u64>) -> Check {
        Check {
            port: PORT,
            started: at(started),
            answer: Silent,
            rejected: false,
            in_baseline: true,
            mesh_icmp_error: mesh_icmp_error.map(at),
        }
    }

    fn answered(started: u64, answer: PortAnswer) -> Check {
        Check {
            answer,
            ..timeout(started, None)
        }
    }

    fn rejected(started: u64) -> Check {
        Check {
            rejected: true,
            ..answered(started, Refuses)
        }
    }

    /// The corrected answers of checks that each take 800 ms.
    fn correct<const N: usize>(checks: [Check; N]) -> [PortAnswer; N] {
        let mut rejections = Rejections::default();
        checks.map(|check| {
            let now = check.started + Duration::from_millis(800);
            rejections.expire(now);
            rejections.correct(now, &check)
        })
    }

    #[test]
    fn timeouts_count_as_refusals_for_a_minute_after_an_icmp_error_on_that_port() {
        let other = Check {
            port: SocketAddr::new(PORT.ip(), 2),
            ..timeout(1_000, None)
        };
        let (last, late) = (timeout(59_000, None), timeout(60_000, None));
        let answers = correct([rejected(0), other, last, late]);
        assert_eq!(answers, [Refuses, Silent, Refuses, Silent]);
    }

    #[test]
    fn a_tcp_answer_ends_a_rejection_and_a_skipped_check_does_not() {
        let tls = PortAnswer::Tls { names_node: true };
        for (answer, next) in [
            (tls, Silent),
            (Accepts, Silent),
            (Refuses, Silent),
            (Untried, Refuses),
        ] {
            let answers = correct([rejected(0), answered(1_000, answer), timeout(2_000, None)]);
            assert_eq!(answers, [Refuses, answer, next]);
        }
    }

    /// A rejecting host may spend all its ICMP errors on mesh packets, between two checks.
    #[test]
    fn an_error_for_a_mesh_packet_during_the_outage_is_a_rejection() {
        let checks = [
            (1_000, 900),
            (2_000, 1_900),
            (60_000, 1_900),
            (62_000, 1_900),
        ];
        let answers = correct(checks.map(|(started, error)| timeout(started, Some(error))));
        assert_eq!(answers, [Silent, Refuses, Refuses, Silent]);
    }

    /// Otherwise a host that fails after its agent would be detected late.
    #[test]
    fn an_error_from_before_the_outage_is_ignored() {
        let answers = correct([timeout(1_000, Some(999)), timeout(2_000, Some(999))]);
        assert_eq!(answers, [Silent, Silent]);
        let answers = correct([timeout(1_000, None), timeout(30_000, Some(29_000))]);
        assert_eq!(answers, [Silent, Silent]);
    }

    #[test]
    fn an_error_that_may_have_been_in_flight_counts_only_briefly() {
        let answers = correct([1_000, 2_000, 3_000].map(|it| timeout(it, Some(1_010))));
        assert_eq!(answers, [Refuses, Refuses, Silent]);
    }

    /// Otherwise a crash would be detected late where a firewall always rejects the kubelet port.
    #[test]
    fn a_rejection_of_a_port_that_never_answered_counts_only_briefly() {
        let checks = [rejected(0), timeout(1_000, None), timeout(2_000, None)];
        let answers = correct(checks.map(|check| Check {
            in_baseline: false,
            ..check
        }));
        assert_eq!(answers, [Refuses, Refuses, Silent]);
    }
}
