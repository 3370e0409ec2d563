//! The checker's results: violations, detection times, and how much was exempt.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::{MARKED_WITHIN, MARKED_WITHIN_OVERLAP};

/// One of the three rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// A failure is marked within [`MARKED_WITHIN`], or [`MARKED_WITHIN_OVERLAP`].
    NotLater,
    /// A node whose kubelet could have renewed a Lease is not marked.
    NotWrong,
    /// A host that answers is not marked within [`crate::GRACE`] of its failure.
    NotHasty,
}

/// Why a failure or a mark was not held to a rule. The list is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Exemption {
    /// A hold, a pause or observe mode.
    Paused,
    /// No aggregator could write.
    NoWriter,
    /// More than a tenth of the nodes, and at least three, lacked proof of life together, and the node's
    /// pods may still have served. It lasts ten minutes at most for a kubelet that can be asked.
    SharedCause,
    /// Leases are slow, and `doctor` says that the node must keep its Lease.
    KeepsLease,
    /// Requests worked by neither route, and without them the failure looks like a firewall or a bad token.
    CannotBeAsked,
    /// The node had lost its peers, and could not echo an accepted request. Without one, it had
    /// announced a shutdown, or had slow Leases and got the grace period.
    NoPeersAndNoEcho,
}

/// A rule that did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// What happened, to which node.
    pub text: String,
}

/// A failure that ended in an Unknown, whoever set it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The node's index.
    pub node: usize,
    /// The last observation before which the kubelet could have renewed a Lease.
    pub began: Duration,
    /// The time from then until the Node was observed to be Unknown.
    pub took: Duration,
}

/// How many failures or marks were held to one rule, and how many were exempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Count {
    /// Those that the rule judged, whether they passed or not.
    pub held: u64,
    /// Those that only an exemption let pass.
    pub exempt: BTreeMap<Exemption, u64>,
}

/// The counts of all rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// Failures that were marked, or outlasted their deadline.
    pub not_later: Count,
    /// All of swimlet's marks.
    pub not_wrong: Count,
    /// swimlet's marks of hosts that still answered.
    pub not_hasty: Count,
}

/// How many failures [`Rule::NotLater`] held to each of its two bounds. Exempt failures count in neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Bounds {
    /// Failures that were held to [`MARKED_WITHIN`].
    pub single: u64,
    /// Failures that were held to [`MARKED_WITHIN_OVERLAP`], because another fault overlapped.
    pub overlap: u64,
    /// Those of `overlap` that stayed unmarked for longer than [`MARKED_WITHIN`].
    pub overlap_used: u64,
}

impl Bounds {
    /// Adds the counts of another run.
    pub const fn add(&mut self, other: &Self) {
        self.single += other.single;
        self.overlap += other.overlap;
        self.overlap_used += other.overlap_used;
    }

    pub(crate) fn record(&mut self, bound: Duration, lasted: Duration) {
        if bound == MARKED_WITHIN {
            self.single += 1;
        } else {
            self.overlap += 1;
            self.overlap_used += u64::from(lasted > MARKED_WITHIN);
        }
    }
}

impl Count {
    /// Returns the number of exempt failures or marks.
    #[must_use]
    pub fn exempt_total(&self) -> u64 {
        self.exempt.values().sum()
    }

    pub(crate) fn record(&mut self, exemption: Option<Exemption>) {
        match exemption {
            Some(exemption) => *self.exempt.entry(exemption).or_default() += 1,
            None => self.held += 1,
        }
    }

    fn add(&mut self, other: &Self) {
        self.held += other.held;
        for (exemption, count) in &other.exempt {
            *self.exempt.entry(*exemption).or_default() += count;
        }
    }
}

impl Tally {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.not_later.add(&other.not_later);
        self.not_wrong.add(&other.not_wrong);
        self.not_hasty.add(&other.not_hasty);
    }

    /// Returns whether each rule judged at least three quarters of its cases.
    #[must_use]
    pub fn mostly_held(&self) -> bool {
        [&self.not_later, &self.not_wrong, &self.not_hasty]
            .iter()
            .all(|count| count.held >= 3 * count.exempt_total())
    }
}

impl fmt::Display for Exemption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Paused => "hold or pause",
            Self::NoWriter => "no aggregator can write",
            Self::SharedCause => "shared cause",
            Self::KeepsLease => "must keep its Lease",
            Self::CannotBeAsked => "cannot be asked",
            Self::NoPeersAndNoEcho => "no peers and no echo",
        })
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} held, {} exempt", self.held, self.exempt_total())?;
        let reasons = self.exempt.iter().map(|(why, n)| format!("{why}: {n}"));
        let reasons: Vec<String> = reasons.collect();
        if reasons.is_empty() {
            return Ok(());
        }
        write!(f, " ({})", reasons.join(", "))
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (single_s, overlap_s) = (MARKED_WITHIN.as_secs(), MARKED_WITHIN_OVERLAP.as_secs());
        write!(
            f,
            "failures held to {single_s} s: {}; held to {overlap_s} s: {}, of which {} took over \
             {single_s} s",
            self.single, self.overlap, self.overlap_used
        )
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "not later: {}; not wrong: {}; not hasty: {}",
            self.not_later, self.not_wrong, self.not_hasty
        )
    }
}
