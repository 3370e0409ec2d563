//! The anomaly experiment of the Lifeguard paper (arXiv 1707.00788 §V). Some of 128 members stall
//! periodically: their packets are delayed for a time D and then flow for a time I, while their
//! timers keep running. The grid covers every combination of the parameters.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::Serialize;
use swimlet_protocol::MemberState;

use super::{Measured, count_false_positives, draw};
use crate::baseline::Baseline;
use crate::record::{NodeId, What};
use crate::world::World;
use swimlet_scenario::{Fault, Network, Span, Target, Topology};

/// The cluster size in the paper.
const NODES: u32 = 128;
const STALLED_MEMBERS: [u32; 6] = [1, 4, 8, 16, 24, 32];
const STALL_MS: [u64; 5] = [500, 2_000, 8_000, 16_000, 32_000];
const FLOW_MS: [u64; 4] = [1, 64, 1_000, 16_000];
/// When the stalls begin and end, from the start of the run.
const FROM: Duration = Duration::from_secs(10);
const UNTIL: Duration = Duration::from_secs(130);
/// Events are counted until this time.
const END: Duration = Duration::from_secs(160);

/// One cell of the grid, with one seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Cell {
    /// The number of degraded members (C in the Lifeguard paper).
    pub sick: u32,
    /// How long packets are delayed at a time, in milliseconds (D in the paper).
    pub held_ms: u64,
    /// How long packets flow between delays, in milliseconds (I in the paper).
    pub free_ms: u64,
    /// The random seed, which selects the degraded members and drives the rest of the run.
    pub seed: u64,
}

/// The events counted in one cell of the grid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CellCounts {
    /// Down events at healthy members about healthy ones.
    pub false_at_healthy: u64,
    /// Down events at any member about healthy ones.
    pub false_all: u64,
    /// Down events at any member about degraded ones, which are not false.
    pub about_sick: u64,
    /// The number of false positives: marks of a member that was not degraded then or in the last
    /// 10 s.
    pub false_writes: u64,
    /// The number of marks that were not false positives.
    pub writes: u64,
}

/// Totals over the cells of the grid, for swimlet and for plain foca.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct GridTotals {
    /// The totals for swimlet.
    pub ours: CellCounts,
    /// The totals for plain foca.
    pub foca: CellCounts,
    /// swimlet's `false_at_healthy` count in parts per million of foca's.
    pub at_healthy_ppm: u64,
    /// swimlet's `false_all` count in parts per million of foca's.
    pub all_ppm: u64,
}

/// Returns every cell of the grid, once for each of `seeds` consecutive seeds.
#[must_use]
pub fn cells(first_seed: u64, seeds: u64) -> Vec<Cell> {
    let mut cells = Vec::new();
    for sick in STALLED_MEMBERS {
        for held_ms in STALL_MS {
            for free_ms in FLOW_MS {
                cells.extend((first_seed..first_seed + seeds).map(|seed| Cell {
                    sick,
                    held_ms,
                    free_ms,
                    seed,
                }));
            }
        }
    }
    cells
}

/// Draws a cell's stalled nodes among all nodes, including those that host an aggregator.
fn stalled_nodes(cell: Cell) -> BTreeSet<NodeId> {
    let drawn = draw(NODES, cell.sick, cell.seed);
    drawn.into_iter().map(NodeId).collect()
}

/// Runs one cell and returns the counts for swimlet and for plain foca, in that order.
///
/// # Errors
/// If the topology is invalid, which the grid's fixed topology is not.
pub fn grid_cell(cell: Cell) -> Measured<(CellCounts, CellCounts)> {
    Ok((run_swimlet(cell)?, run_foca(cell)))
}

fn run_swimlet(cell: Cell) -> Measured<CellCounts> {
    let stalled = stalled_nodes(cell);
    let topology = Topology {
        nodes: NODES,
        ..Topology::default()
    };
    let mut world = World::new(&topology, &Network::default(), cell.seed)?;
    let fault = Fault::Sick {
        target: Target::Nodes(stalled.iter().map(|node| node.0).collect()),
        held: Span::from_millis(cell.held_ms),
        free: Span::from_millis(cell.free_ms),
    };
    let (from, lasts) = (FROM.as_secs(), (UNTIL - FROM).as_secs());
    world.schedule(Span::from_secs(from), Some(Span::from_secs(lasts)), fault);
    world.run_for(END);
    let mut counts = CellCounts::default();
    for record in world.records() {
        match record.what {
            What::Held {
                by,
                about,
                to: MemberState::Down,
                ..
            } => {
                let host = |member| world.member_view(member).map(|view| view.host);
                if let (Some(by), Some(about)) = (host(by), host(about)) {
                    counts.count(&stalled, by, about);
                }
            }
            What::Written { .. } | What::PodsMarked { .. } => counts.writes += 1,
            _ => {}
        }
    }
    counts.false_writes = count_false_positives(&world, world.records());
    counts.writes -= counts.false_writes;
    Ok(counts)
}

fn run_foca(cell: Cell) -> CellCounts {
    let stalled = stalled_nodes(cell);
    let nodes = NonZeroU32::MIN.saturating_add(NODES - 1);
    let mut cluster = Baseline::new(nodes, 3, &Network::default(), cell.seed);
    let cycle = (
        Duration::from_millis(cell.held_ms),
        Duration::from_millis(cell.free_ms),
    );
    for node in &stalled {
        cluster.sicken(*node, (FROM, UNTIL), cycle);
    }
    cluster.run_to(END);
    let mut counts = CellCounts::default();
    for down in cluster.downs() {
        counts.count(&stalled, down.by, down.about);
    }
    counts
}

impl CellCounts {
    fn count(&mut self, stalled: &BTreeSet<NodeId>, by: NodeId, about: NodeId) {
        if stalled.contains(&about) {
            self.about_sick += 1;
            return;
        }
        self.false_all += 1;
        if !stalled.contains(&by) {
            self.false_at_healthy += 1;
        }
    }

    fn add(&mut self, other: Self) {
        self.false_at_healthy += other.false_at_healthy;
        self.false_all += other.false_all;
        self.about_sick += other.about_sick;
        self.false_writes += other.false_writes;
        self.writes += other.writes;
    }
}

/// Sums the counts of all cells, and computes swimlet's ratios to foca.
#[must_use]
pub fn totals(counts: &[(CellCounts, CellCounts)]) -> GridTotals {
    let mut totals = GridTotals::default();
    for (ours, foca) in counts {
        totals.ours.add(*ours);
        totals.foca.add(*foca);
    }
    let ppm = |ours: u64, foca: u64| (ours * 1_000_000).checked_div(foca).unwrap_or(0);
    totals.at_healthy_ppm = ppm(totals.ours.false_at_healthy, totals.foca.false_at_healthy);
    totals.all_ppm = ppm(totals.ours.false_all, totals.foca.false_all);
    totals
}
