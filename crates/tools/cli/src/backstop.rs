//! What becomes of a failure that swimlet does not mark, in the words of all commands. The status page
//! has the same rules in `text.js`.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use swimlet_api::v1;
use swimlet_api::v1::account::Account;
pub(crate) use swimlet_api::v1::backstop::Backstop;
use swimlet_judge::Regime;
use swimlet_kube_io::{Controller, LivenessSource};

use crate::text::span;

/// Longer than any wait of the judge for a node that is down.
const MARKED_WITHIN: Duration = Duration::from_secs(60);
/// A hold is planned work, so its node may be down for this long.
pub(crate) const HOLD_TOLERATED_FOR: Duration = Duration::from_mins(20);

/// Returns the backstop by an aggregator's status; unknown without one.
pub(crate) fn of(status: Option<&v1::Status>) -> Backstop {
    status.map_or(Backstop::Unknown, |status| status.regime.backstop())
}

/// Like [`of`], for a command that has just read the controller managers' flags itself. If they are
/// `mixed`, the grace period applies only while certain ones lead.
pub(crate) fn with_flags(status: Option<&v1::Status>, flags: Controller, mixed: bool) -> Backstop {
    let mut report = status
        .map(|status| status.regime.clone())
        .unwrap_or_default();
    if flags.source == Some(LivenessSource::External) {
        report.regime = Some(Regime::External.as_str().to_owned());
    }
    let grace_s = flags.grace.as_ref().map(Duration::as_secs_f64);
    report.grace_s = grace_s.or(report.grace_s).filter(|_| !mixed);
    match report.backstop() {
        Backstop::DefaultLeases if mixed => Backstop::Unknown,
        backstop => backstop,
    }
}

/// Whether only some of these controller managers leave detection to swimlet.
pub(crate) fn are_mixed(managers: &[Pod]) -> bool {
    let is_external = |pods: &[Pod]| {
        swimlet_kube_io::controller_of(pods).source == Some(LivenessSource::External)
    };
    !is_external(managers) && managers.chunks(1).any(is_external)
}

/// Returns a sentence without its full stop. It promises no time, because whatever stops swimlet may
/// have stopped the controller manager too.
pub(crate) fn describe(backstop: Backstop) -> String {
    let left = "Failures that swimlet does not mark are left to Kubernetes";
    match backstop {
        Backstop::Kubernetes(grace) => format!("{left}, whose grace period is {}", span(grace)),
        Backstop::Nothing => "Kubernetes' own detection is off, so nothing marks a failed node \
                              unless swimlet does"
            .to_owned(),
        Backstop::DefaultLeases => {
            format!("{left}, which normally takes about 50 s with these default Leases")
        }
        Backstop::Unknown => format!("{left}, whose own detection may be slow or off"),
    }
}

/// Whether a node that is down and not marked has been so for longer than any wait or delay explains.
/// Its account shows a hold only once a mark is due, so a caller that knows of one says so.
pub(crate) fn stays_unmarked(node: &v1::Standing, has_hold: bool) -> bool {
    node.account.as_ref().is_some_and(|account| {
        let limit = if has_hold || account.awaits == Account::HOLD {
            HOLD_TOLERATED_FOR
        } else {
            MARKED_WITHIN
        };
        account.awaits != Account::DELAY && account.for_ms.map(Duration::from_millis) >= Some(limit)
    })
}
