//! Hosts whose firewall recently rejected a port check with an ICMP error.
//!
//! Linux sends a peer a burst of six ICMP errors and then one per second (`icmp_ratelimit`). Mesh
//! probes use those up, so later port checks of the same live host time out.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::Moment;
use swimlet_protocol::frame::PortAnswer;

/// How long a timeout counts as another rejection: longer than Kubernetes' default grace period, which
/// swimlet never undercuts for a live host.
const REMEMBERED: Duration = Duration::from_secs(60);

/// The time of the last rejection by port. It holds only ports in the baseline, which is bounded.
#[derive(Debug, Default)]
pub(super) struct Rejections(BTreeMap<SocketAddr, Moment>);

impl Rejections {
    /// Records that the host rejected a check of a port that used to answer.
    pub(super) fn note(&mut self, now: Moment, port: SocketAddr) {
        self.0.insert(port, now);
    }

    /// Turns a timeout shortly after a rejection into a refusal.
    pub(super) fn correct(
        &mut self,
        now: Moment,
        port: SocketAddr,
        answer: PortAnswer,
    ) -> PortAnswer {
        let is_recent = |at: &Moment| now.since(*at) <= REMEMBERED;
        match answer {
            PortAnswer::Silent if self.0.get(&port).is_some_and(is_recent) => {
                return PortAnswer::Refuses;
            }
            PortAnswer::Tls { .. } | PortAnswer::Accepts => drop(self.0.remove(&port)),
            PortAnswer::Silent | PortAnswer::Refuses | PortAnswer::Untried => {}
        }
        answer
    }

    /// Drops the entries that have expired.
    pub(super) fn expire(&mut self, now: Moment) {
        self.0.retain(|_, at| now.since(*at) <= REMEMBERED);
    }
}

#[cfg(test)]
mod tests {
    use PortAnswer::{Refuses, Silent};

    use super::*;

    #[test]
    fn a_timeout_counts_as_a_rejection_for_a_minute_or_until_the_port_answers() {
        let port = SocketAddr::from(([10, 0, 0, 1], 10_250));
        let other = SocketAddr::from(([10, 0, 0, 2], 10_250));
        let (start, mut rejections) = (Moment::ORIGIN, Rejections::default());
        rejections.note(start, port);
        assert_eq!(rejections.correct(start, other, Silent), Silent);
        rejections.expire(start + REMEMBERED);
        assert_eq!(
            rejections.correct(start + REMEMBERED, port, Silent),
            Refuses
        );
        let later = start + REMEMBERED + Duration::from_secs(1);
        assert_eq!(rejections.correct(later, port, Silent), Silent);
        rejections.expire(later);
        assert!(rejections.0.is_empty());

        rejections.note(later, port);
        let tls = PortAnswer::Tls { names_node: true };
        assert_eq!(rejections.correct(later, port, tls), tls);
        assert_eq!(rejections.correct(later, port, Silent), Silent);
    }
}
