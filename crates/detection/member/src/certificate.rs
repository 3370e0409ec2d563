//! A member's certificate: issued externally, or obtained by enrolment (docs/adr/0022).

mod external;
mod stored;

use std::time::Duration;

pub use external::CertificateFiles;
pub use stored::CertificateFile;

/// The first and the longest delay after a failure. Their jitter spreads the retries of 5,000
/// agents that started together.
pub const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];

/// The lifetimes and intervals of enrolment and CA rotation. Tests shorten them.
#[derive(Clone, Copy, Debug)]
pub struct Lifetimes {
    /// How long a certificate is valid. It is renewed after a third of that, plus up to a tenth, so
    /// members survive an aggregator outage of 40 hours. Established links outlast expiry.
    pub validity: Duration,
    /// How often an agent checks whether its certificate is due for renewal.
    pub agent_check_interval: Duration,
    /// How often an aggregator reads the CA Secret again.
    pub secret_read_interval: Duration,
    /// How long a new CA is trusted before it signs. Kubelets update a mounted ConfigMap within two
    /// minutes.
    pub announced: Duration,
    /// How long the old CA is still trusted after that. By then all its certificates have expired.
    pub overlap: Duration,
    /// How long an aggregator must itself have observed a rotation stage before it ends the stage.
    pub seen: Duration,
    /// How long before its expiry a CA is replaced.
    pub renewed_before: Duration,
}

impl Lifetimes {
    /// The production values.
    pub const SHIPPED: Self = Self {
        validity: Duration::from_secs(72 * 3_600),
        agent_check_interval: Duration::from_secs(60),
        secret_read_interval: Duration::from_secs(300),
        announced: Duration::from_secs(3_600),
        overlap: Duration::from_secs(74 * 3_600),
        seen: Duration::from_secs(600),
        renewed_before: Duration::from_secs(365 * 86_400),
    };
}
