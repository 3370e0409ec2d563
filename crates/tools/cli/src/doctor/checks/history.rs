//! The checks that use the record of incidents: its storage, the profile and the mode.

use std::time::Duration;

use swimlet_api::v1;
use swimlet_judge::{Profile, Step};

use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::enforcement::{all_are_enforced, all_are_observed};
use crate::history::advice::{Action, Advice, DAY_MS, last_week, recommended_setting};
use crate::history::{outcomes, storage_warning};
use crate::text::age;

/// Returns no check while the record is stored.
pub(super) fn storage(facts: &Facts) -> Option<Check> {
    let name = "history";
    let check = match &facts.history_error {
        Some(why) => Check::unknown(name, why),
        None => Check::warning(name, storage_warning(&facts.history)?),
    };
    Some(check.next("see docs/operate/rollout.md#the-record"))
}

pub(super) fn profile(facts: &Facts, status: &v1::Status) -> Check {
    let (name, profile) = ("profile", &status.profile);
    let week = last_week(&facts.history);
    let covered = age(week.covered_ms);
    if let Some((value, text)) = recommended_setting(&week, Some(status)) {
        return Check::warning(name, format!("{profile}. {text}")).next(format!(
            "helm upgrade swimlet daemonset -n {} --reuse-values --set {value}",
            facts.namespace
        ));
    }
    let threshold = |profile: Profile| profile.timing(Step::Replicas).threshold;
    let current = profile.parse().map(threshold).unwrap_or_default();
    if current <= threshold(Profile::Fast) {
        return Check::ok(name, format!("{profile}; no profile marks replicas sooner"));
    }
    let outage = Duration::from_millis(week.longest_brief_ms.max(week.threshold_reached_ms));
    // A day has working hours and a night of backups.
    let finding = if week.covered_ms < DAY_MS {
        "is too little to recommend a profile, check again after a day"
    } else if outage < threshold(Profile::Default) {
        "allows profile default"
    } else {
        "allows no faster profile"
    };
    Check::ok(name, format!("{profile}; {covered} of data {finding}"))
}

/// Suggests enforce mode only if `may_enforce`, which means that no other finding blocks it.
pub(super) fn mode(facts: &Facts, status: &v1::Status, may_enforce: bool) -> Check {
    let name = "mode";
    let mode = if status.mode != "observe" || all_are_observed(status) {
        &status.mode
    } else if all_are_enforced(status) {
        "enforce by policy"
    } else {
        "enforce by policy, otherwise observe"
    };
    if facts.history_error.is_some() {
        return Check::ok(
            name,
            format!("{mode}; there is no advice without the history"),
        );
    }
    let week = last_week(&facts.history);
    let summary = format!("{mode}: in {}, {}", age(week.covered_ms), outcomes(&week));
    let Advice { action, text } = Advice::new(&facts.history, Some(status));
    let check = |advice: &str| Check::ok(name, format!("{summary}. {advice}"));
    match action {
        Action::Enforce if may_enforce => check(&text).next("see docs/operate/rollout.md, step 2"),
        Action::Enforce => check("Fix the other findings before you switch to enforce"),
        Action::Keep => check(&text),
        Action::Investigate | Action::Tune | Action::Observe => {
            check(&text).next(format!("swimlet history -n {}", facts.namespace))
        }
    }
}
