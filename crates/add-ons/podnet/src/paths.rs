//! Loss and round-trip time by zone, node and pair of nodes, in bounded memory.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName, Zone};

/// Samples are summed in windows of this length. A table covers the last two.
const WINDOW: Duration = Duration::from_secs(300);
/// Rows in the lists of the worst nodes and pairs.
const WORST: usize = 10;
/// Pairs of zones per window: all pairs of 32 zones.
const ZONE_PAIRS_MAX: usize = 1024;
/// Nodes per window: four times the size of cluster that Kubernetes supports.
const NODES_MAX: usize = 20_000;
/// Pairs of nodes per window: all ordered pairs of 64 nodes.
const PAIRS_MAX: usize = 4096;

/// Loss and round-trip time of one path, or of several together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quality {
    /// Packets sent.
    pub sent: u64,
    /// Packets that were not answered.
    pub lost: u64,
    /// The mean round-trip time, if any was measured.
    pub rtt: Option<Duration>,
}

/// Path quality over the last 5 to 10 minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// From one zone to another, sorted by zone.
    pub zones: Vec<(Zone, Zone, Quality)>,
    /// The worst 10 nodes, by loss and then round-trip time, over paths from and to the node.
    pub worst_nodes: Vec<(NodeName, Quality)>,
    /// The worst 10 paths from one node to another, by loss and then round-trip time.
    pub worst_pairs: Vec<(NodeName, NodeName, Quality)>,
}

/// The state of pod-network monitoring, as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Probe pods that are running, or that have failed to start for minutes on a live host.
    pub pods: usize,
    /// Running pods with a recent report.
    pub reporting: usize,
    /// Nodes whose pod is overdue with its report, sorted, at most 100.
    pub silent: Vec<NodeName>,
    /// Nodes whose pod last reported through the node's agent, sorted, at most 100.
    pub relayed: Vec<NodeName>,
    /// Path quality.
    pub table: Table,
}

/// Aggregates samples of paths.
///
/// A window that is full discards its better half of rows. In a cluster of more than 64 nodes, a
/// pair's row may therefore lack earlier, better samples.
#[derive(Clone, Debug, Default)]
pub struct Paths {
    /// The number of the current window, counted from the clock's origin.
    epoch: u64,
    current: Window,
    previous: Window,
}

#[derive(Clone, Debug, Default)]
struct Window {
    zones: BTreeMap<(Zone, Zone), Sum>,
    nodes: BTreeMap<NodeName, Sum>,
    pairs: BTreeMap<(NodeName, NodeName), Sum>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    sent: u64,
    lost: u64,
    /// The number of round trips in `micros`.
    timed: u64,
    micros: u64,
}

impl Quality {
    /// The share of packets lost, from 0 to 1; 0 if none was sent.
    #[must_use]
    pub fn loss(&self) -> f64 {
        self.lost.min(self.sent) as f64 / self.sent.max(1) as f64
    }
}

impl Paths {
    /// An empty aggregation.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds what `from` measured on its path to `to` since its last sample.
    pub fn record(
        &mut self,
        now: Moment,
        from: (&NodeName, &Zone),
        to: (&NodeName, &Zone),
        quality: Quality,
    ) {
        let age = epoch(now).saturating_sub(self.epoch);
        if age > 0 {
            let ended = std::mem::take(&mut self.current);
            self.previous = if age == 1 { ended } else { Window::default() };
            self.epoch = epoch(now);
        }
        let sum = Sum::of(quality);
        let Window {
            zones,
            nodes,
            pairs,
        } = &mut self.current;
        add(zones, ZONE_PAIRS_MAX, (from.1.clone(), to.1.clone()), sum);
        add(nodes, NODES_MAX, from.0.clone(), sum);
        add(nodes, NODES_MAX, to.0.clone(), sum);
        add(pairs, PAIRS_MAX, (from.0.clone(), to.0.clone()), sum);
    }

    /// Removes the rows that name `node`. Its samples stay in the rows of zones and other nodes.
    pub fn forget(&mut self, node: &NodeName) {
        for window in [&mut self.current, &mut self.previous] {
            window.nodes.remove(node);
            window.pairs.retain(|(a, b), _| a != node && b != node);
        }
    }

    /// Path quality over the last 5 to 10 minutes.
    #[must_use]
    pub fn table(&self, now: Moment) -> Table {
        let windows: &[&Window] = match epoch(now).saturating_sub(self.epoch) {
            0 => &[&self.current, &self.previous],
            1 => &[&self.current],
            _ => &[],
        };
        Table {
            zones: merged(windows.iter().map(|window| &window.zones))
                .into_iter()
                .map(|((a, b), sum)| (a.clone(), b.clone(), sum.quality()))
                .collect(),
            worst_nodes: worst(merged(windows.iter().map(|window| &window.nodes)), WORST)
                .map(|(node, sum)| (node.clone(), sum.quality()))
                .collect(),
            worst_pairs: worst(merged(windows.iter().map(|window| &window.pairs)), WORST)
                .map(|((a, b), sum)| (a.clone(), b.clone(), sum.quality()))
                .collect(),
        }
    }
}

impl Sum {
    fn of(quality: Quality) -> Self {
        let lost = quality.lost.min(quality.sent);
        let (timed, each) = quality.rtt.map_or((0, 0), |rtt| {
            let micros = u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX);
            ((quality.sent - lost).max(1), micros)
        });
        Self {
            sent: quality.sent,
            lost,
            timed,
            micros: each.saturating_mul(timed),
        }
    }

    fn add(&mut self, other: Self) {
        self.sent = self.sent.saturating_add(other.sent);
        self.lost = self.lost.saturating_add(other.lost);
        self.timed = self.timed.saturating_add(other.timed);
        self.micros = self.micros.saturating_add(other.micros);
    }

    fn quality(self) -> Quality {
        Quality {
            sent: self.sent,
            lost: self.lost,
            rtt: self
                .micros
                .checked_div(self.timed)
                .map(Duration::from_micros),
        }
    }

    /// Orders by loss and then round-trip time, the worst first.
    fn worst_first(self, other: Self) -> Ordering {
        let (ours, theirs) = (self.quality(), other.quality());
        (theirs.loss().total_cmp(&ours.loss())).then(theirs.rtt.cmp(&ours.rtt))
    }
}

fn epoch(now: Moment) -> u64 {
    now.since(Moment::ORIGIN).as_secs() / WINDOW.as_secs()
}

fn add<K: Ord>(rows: &mut BTreeMap<K, Sum>, max: usize, key: K, sum: Sum) {
    rows.entry(key).or_default().add(sum);
    if rows.len() > max {
        *rows = worst(std::mem::take(rows), max / 2).collect();
    }
}

fn merged<'a, K: Ord>(windows: impl Iterator<Item = &'a BTreeMap<K, Sum>>) -> BTreeMap<&'a K, Sum> {
    let mut rows = BTreeMap::<_, Sum>::new();
    for (key, sum) in windows.flatten() {
        rows.entry(key).or_default().add(*sum);
    }
    rows
}

/// The worst `count` rows, the worst first. Equal rows stay in the order of their keys.
fn worst<K>(rows: BTreeMap<K, Sum>, count: usize) -> impl Iterator<Item = (K, Sum)> {
    let mut rows: Vec<_> = rows.into_iter().collect();
    rows.sort_by(|a, b| a.1.worst_first(b.1));
    rows.into_iter().take(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(index: usize) -> NodeName {
        format!("n{index}").parse().unwrap()
    }

    fn at(seconds: u64) -> Moment {
        Moment::ORIGIN + Duration::from_secs(seconds)
    }

    fn quality(sent: u64, lost: u64, millis: u64) -> Quality {
        let rtt = Some(Duration::from_millis(millis));
        Quality { sent, lost, rtt }
    }

    fn record(paths: &mut Paths, seconds: u64, from: usize, to: usize, quality: Quality) {
        let zone = Zone::default();
        paths.record(
            at(seconds),
            (&node(from), &zone),
            (&node(to), &zone),
            quality,
        );
    }

    #[test]
    fn the_mean_is_weighted_by_answers_and_loss_ranks_before_delay() {
        let mut paths = Paths::new();
        record(&mut paths, 0, 1, 2, quality(4, 1, 1));
        record(&mut paths, 0, 1, 2, quality(1, 0, 5));
        record(&mut paths, 0, 1, 3, quality(5, 0, 90));
        let table = paths.table(at(0));
        assert_eq!(table.worst_pairs[0], (node(1), node(2), quality(5, 1, 2)));
        let nodes: Vec<_> = table.worst_nodes.into_iter().map(|row| row.0).collect();
        assert_eq!(nodes, [node(2), node(1), node(3)]);
        assert_eq!(table.zones[0].2.sent, 10);
    }

    #[test]
    fn samples_expire_after_two_windows_and_with_their_node() {
        let mut paths = Paths::new();
        record(&mut paths, 0, 1, 2, quality(1, 0, 1));
        record(&mut paths, 301, 1, 3, quality(1, 0, 1));
        let pairs = |paths: &Paths, seconds| paths.table(at(seconds)).worst_pairs.len();
        assert_eq!([599, 600, 900].map(|time| pairs(&paths, time)), [2, 1, 0]);
        paths.forget(&node(2));
        assert_eq!(pairs(&paths, 599), 1);
    }

    #[test]
    fn the_worst_pair_survives_a_full_window() {
        let mut paths = Paths::new();
        record(&mut paths, 0, 1, 0, quality(9, 3, 1));
        for to in 2..3 * PAIRS_MAX {
            record(&mut paths, 0, 1, to, quality(1, 0, 1));
        }
        assert!(paths.current.pairs.len() <= PAIRS_MAX);
        assert_eq!(paths.table(at(0)).worst_pairs[0].1, node(0));
    }
}
