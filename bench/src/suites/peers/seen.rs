//! One cluster's measurements, and the figures that they give.

use super::Peer;
use super::cluster::{Harm, Marks, Rest, Wronged};
use crate::figures::{Figure, Unit, percentile};
use crate::machine::Load;

/// The target for the recovery time after an anomaly on an idle machine, in seconds.
const HEALED_AIM_S: f64 = 15.0;
pub(super) const CPU_OF_A_MEMBER: &str = "CPU time per member and second";
pub(super) const MEDIAN: &str = "detection time, median";
pub(super) const BYTES: &str = "bytes sent per member, IP and UDP headers included";

/// The raw measurements of one cluster, from which its figures are computed.
pub(super) struct Seen {
    pub(super) rest: Rest,
    /// The effect of each anomaly.
    pub(super) harms: Vec<(String, Harm)>,
    /// The detection time of each crash, in seconds; infinite if it was not detected.
    pub(super) deaths: Vec<f64>,
    /// The number of crashed members whose Node swimlet never marked; `None` for a library.
    pub(super) unmarked_nodes: Option<usize>,
    /// The number of planned crashes that were skipped.
    pub(super) left_out: usize,
    /// The false positives in steady state, and during each crash of another member.
    pub(super) wronged: Vec<Wronged>,
    /// The machine's load in steady state, during each anomaly, and during the crashes.
    pub(super) loads: Vec<Load>,
}

impl Seen {
    /// Returns the load of the first unreliable measurement, or of the first measurement if all are reliable.
    pub(super) fn load(&self) -> Load {
        let mut loads = self.loads.iter().copied();
        let distrusted = loads.find(|load| load.distrust().is_some());
        distrusted
            .or(self.loads.first().copied())
            .unwrap_or_default()
    }

    pub(super) fn figures(&self, peer: Peer) -> Vec<Figure> {
        let unnoticed = self.deaths.iter().filter(|time| time.is_infinite());
        let unnoticed = Figure::count("undetected crashes", unnoticed.count());
        let mut figures = vec![
            Figure::count("crashes excluded for CPU saturation", self.left_out),
            Figure::new(MEDIAN, Unit::Seconds, percentile(&self.deaths, 50)),
            Figure::new(
                "detection time, maximum",
                Unit::Seconds,
                percentile(&self.deaths, 100),
            ),
            match peer {
                Peer::Swimlet => unnoticed.must(0.0),
                _ => unnoticed,
            },
            Figure::new(
                "datagrams sent per member",
                Unit::PerSecond,
                self.rest.datagrams,
            ),
            Figure::new(BYTES, Unit::BytesPerSecond, self.rest.bytes),
            Figure::new(CPU_OF_A_MEMBER, Unit::CpuMillis, self.rest.cpu_ms),
        ];
        let unmarked = |count| Figure::count("dead Nodes never marked", count).must(0.0);
        figures.extend(self.unmarked_nodes.map(unmarked));
        let all = self.wronged.iter();
        let all = all.fold(Wronged::default(), |sum, next| Wronged {
            held_dead: sum.held_dead + next.held_dead,
            marked: Marks {
                replicas: sum.marked.replicas + next.marked.replicas,
                nodes: sum.marked.nodes + next.marked.nodes,
            },
        });
        figures.extend(wrongs("no fault", all, peer));
        for (what, harm) in &self.harms {
            figures.extend(wrongs(what, harm.wronged, peer));
            if peer == Peer::Swimlet {
                figures.extend(marks(what, "degraded", harm.sick_marked));
            }
            let healed = format!("{what}: recovery time");
            let healed = Figure::new(healed, Unit::Seconds, harm.healed_s);
            figures.push(match peer {
                Peer::Swimlet => healed.aim(HEALED_AIM_S),
                _ => healed,
            });
        }
        figures
    }
}

/// Returns the false positives during `what`: healthy members considered dead, or marked. Members do miss each
/// other's probes on an overloaded machine, but no healthy replica or Node may be marked even then.
fn wrongs(what: &str, wronged: Wronged, peer: Peer) -> Vec<Figure> {
    let held = format!("{what}: healthy members declared Down");
    let held = Figure::count(held, wronged.held_dead);
    let [replicas, nodes] = marks(what, "healthy", wronged.marked);
    match peer {
        Peer::Swimlet => vec![held.aim(0.0), replicas.must(0.0), nodes.must(0.0)],
        _ => vec![held],
    }
}

/// Returns the figures of both steps during `what`, for the members in this `state`.
fn marks(what: &str, state: &str, marks: Marks) -> [Figure; 2] {
    [("replicas", marks.replicas), ("Nodes", marks.nodes)]
        .map(|(step, count)| Figure::count(format!("{what}: {state} {step} marked"), count))
}
