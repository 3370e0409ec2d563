//! The findings of exploration that the manual states as limits.

use swimlet_scenario::{Fault, Port, Span};

use crate::invariants::Name;
use crate::scenario::{Feature, Outcome, ScenarioFile, Setting, run_file};

struct Limit {
    /// What happens, and the page that states it.
    text: &'static str,
    violates: Name,
    /// Takes the limit's cause out of a schedule, and changes as little else as possible.
    remove_cause: fn(&mut ScenarioFile),
}

const LIMITS: &[Limit] = &[
    Limit {
        text: "after a hung image pull, a new leader marks a failed kubelet early \
               (docs/concepts/safety.md#when-an-assumption-fails)",
        violates: Name::NotHasty,
        remove_cause: |file| {
            for setting in &mut file.settings {
                if let Feature::FailingPull { hangs } = &mut setting.what {
                    *hangs = false;
                }
            }
        },
    },
    Limit {
        text: "in an external mode that is not declared, a node whose agent is silent is marked after 15 minutes \
               (docs/operate/relaxed.md#leave-detection-to-swimlet)",
        violates: Name::NotLater,
        remove_cause: |file| {
            let is_silent = has(file, |it| matches!(it, Fault::Stop { .. }) || cuts_mesh(it));
            if is_silent && file.scenario.topology.in_tree_grace == Span::ZERO {
                file.settings.push(Setting::new(Feature::DeclaredExternal));
            }
        },
    },
    Limit {
        text: "bursts from a stalling host stall a leader under a CPU limit, and each stall restarts detection \
               (docs/scale.md#overload)",
        violates: Name::NotLater,
        remove_cause: |file| {
            if has(file, |it| matches!(it, Fault::Sick { .. })) {
                (file.settings).retain(|it| !matches!(it.what, Feature::AggregatorCpu { .. }));
            }
        },
    },
    Limit {
        text: "while watches lag, live nodes behind a partition look like a shared cause \
               (docs/detection-times.md#what-is-left-to-kubernetes)",
        violates: Name::NotLater,
        remove_cause: |file| {
            if has(file, cuts_mesh) {
                (file.scenario.faults).retain(|it| !matches!(it.what, Fault::WatchLag { .. }));
            }
        },
    },
];

fn has(file: &ScenarioFile, is_wanted: fn(&Fault) -> bool) -> bool {
    (file.scenario.faults.iter()).any(|event| is_wanted(&event.what))
}

fn cuts_mesh(fault: &Fault) -> bool {
    matches!(fault, Fault::Cut { ports, .. } | Fault::Partition { ports, .. } if ports.contains(&Port::Mesh))
}

/// Returns the stated limit that explains `outcome`, the result of running `file` with `seed`.
///
/// A limit explains a run that violates only its invariant, and that passes without its cause.
#[must_use]
pub fn known_limit(file: &ScenarioFile, seed: u64, outcome: &Outcome) -> Option<&'static str> {
    let name = outcome.first_violation()?;
    let mut failures = outcome.failures.iter();
    if failures.any(|failure| failure.invariant != Some(name)) {
        return None;
    }
    let explains = |limit: &&Limit| {
        let mut without_cause = file.clone();
        (limit.remove_cause)(&mut without_cause);
        run_file(&without_cause, seed, |_| {}).is_ok_and(|(outcome, _)| outcome.holds())
    };
    let mut limits = LIMITS.iter().filter(|limit| limit.violates == name);
    limits.find(explains).map(|limit| limit.text)
}
