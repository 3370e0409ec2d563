//! The value of the setting `node-mark-delay`.

use std::str::FromStr;
use std::time::Duration;

use jiff::SignedDuration;

/// The time from the start of a failure until its Node is marked: at most 5 minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeMarkDelay(pub Duration);

impl FromStr for NodeMarkDelay {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        /// The limit of `nodeMarkDelaySeconds` in a policy too. With node Leases off, Kubernetes
        /// takes twice as long.
        const MAX: Duration = Duration::from_secs(300);
        let text = if text == "0" { "0s" } else { text };
        let signed = text.parse::<SignedDuration>().ok();
        let delay = signed.and_then(|it| Duration::try_from(it).ok());
        let delay = delay.filter(|it| *it <= MAX).map(Self);
        delay.ok_or("expected a duration from 0s to 5m, such as 40s")
    }
}
