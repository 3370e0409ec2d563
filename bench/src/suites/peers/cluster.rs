//! Sends commands to one cluster's process, and reads its events.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use swimlet_checker::MARKED_WITHIN;
use swimlet_peer_host::{News, Order};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, timeout_at};

use crate::figures::{percentile, with_headers};
use crate::hosts::MEMBERS;
use crate::machine::ProcessWatch;

/// The timeout for a cluster to form.
pub(super) const FORMED_MAX: Duration = Duration::from_mins(10);
/// The timeout for most members to detect a crash, even on the busiest machine.
const NOTICED_MAX: Duration = Duration::from_mins(5);
/// How long to wait for the remaining members once a majority has detected a crash. They do not change the median,
/// and some never detect it.
const STRAGGLERS_MAX: Duration = Duration::from_secs(5);
/// The timeout for a process to exit after its input is closed.
const STOPPED_MAX: Duration = Duration::from_secs(10);

/// A cluster in its process.
pub(super) struct Cluster {
    child: Child,
    orders: ChildStdin,
    news: Lines<BufReader<ChildStdout>>,
    members: usize,
    /// The degraded and crashed members. Considering them dead is no false positive, and their own views are
    /// ignored.
    sick: BTreeSet<usize>,
    /// Healthy members that another healthy member considered dead, since this set was last read.
    held_dead: BTreeSet<usize>,
    /// The marks of healthy members, since they were last read.
    healthy_marked: Marked,
    /// The marks of degraded members, which are alive too, and of crashed ones.
    sick_marked: Marked,
    /// The (observer, peer) pairs in which the observer considers the peer dead.
    held: BTreeSet<(usize, usize)>,
    /// When `held` last changed, by the cluster's clock.
    changed_ms: u64,
}

/// The members that each of swimlet's two steps has marked. The libraries mark none.
#[derive(Default)]
struct Marked {
    replicas: BTreeSet<usize>,
    nodes: BTreeSet<usize>,
}

/// The number of members that each of swimlet's two steps has marked.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Marks {
    pub(super) replicas: usize,
    pub(super) nodes: usize,
}

/// A member's steady-state cost per second.
pub(super) struct Rest {
    pub(super) datagrams: f64,
    pub(super) bytes: f64,
    pub(super) cpu_ms: f64,
}

/// A fault that is injected into some members repeatedly.
#[derive(Clone, Debug)]
pub(super) struct Anomaly {
    /// The command that starts the fault. [`Order::Heal`] ends it.
    pub(super) begin: fn(usize) -> Order,
    /// The number of members that are degraded at once.
    pub(super) sick: usize,
    /// The duration of each fault.
    pub(super) lasts: Duration,
    /// The healthy interval after each fault.
    pub(super) pause: Duration,
    pub(super) times: u32,
}

/// How long to observe a cluster after its fault has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// The cluster counts as settled after this long without an event.
    pub(super) calm: Duration,
    /// The timeout for all members to consider each other alive again.
    pub(super) healed_max: Duration,
}

/// Counts of false positives.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wronged {
    /// Healthy members that another healthy member considered dead.
    pub(super) held_dead: usize,
    /// The marks of healthy members.
    pub(super) marked: Marks,
}

/// The effect of an anomaly on the cluster.
#[derive(Debug)]
pub(super) struct Harm {
    pub(super) wronged: Wronged,
    /// The marks of degraded members.
    pub(super) sick_marked: Marks,
    /// The time from the end of the fault until no live member was considered dead; `None` on a timeout.
    pub(super) healed_s: Option<f64>,
}

impl Marked {
    /// Counts the members, and forgets them.
    fn take(&mut self) -> Marks {
        let Self { replicas, nodes } = std::mem::take(self);
        Marks {
            replicas: replicas.len(),
            nodes: nodes.len(),
        }
    }
}

impl Cluster {
    /// Starts a cluster. Returns `None` if it does not form, because that needs more CPU than this machine has.
    pub(super) async fn start(
        mut command: Command,
        members: usize,
    ) -> anyhow::Result<Option<Self>> {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start the cluster's process")?;
        let (orders, news) = (child.stdin.take(), child.stdout.take());
        let news = BufReader::new(news.context("no stdout pipe")?).lines();
        let mut cluster = Self {
            orders: orders.context("no stdin pipe")?,
            news,
            child,
            members,
            sick: BTreeSet::new(),
            held_dead: BTreeSet::new(),
            healthy_marked: Marked::default(),
            sick_marked: Marked::default(),
            held: BTreeSet::new(),
            changed_ms: 0,
        };
        let is_formed = |news| (news == News::Formed).then_some(());
        // A process that gives up prints the reason to its standard error.
        let formed = cluster.until(FORMED_MAX, is_formed).await;
        if let Ok(Some(())) = formed {
            return Ok(Some(cluster));
        }
        // Left running, it would disturb the other clusters.
        cluster.stop().await?;
        Ok(None)
    }

    /// Reads and records the next event. Returns `None` at the deadline.
    async fn next(&mut self, deadline: Instant) -> anyhow::Result<Option<News>> {
        let Ok(line) = timeout_at(deadline, self.news.next_line()).await else {
            return Ok(None);
        };
        let line = line?.context("the cluster's process has ended; see the error above")?;
        let news = line.parse()?;
        match news {
            News::Down { ms, by, about } => {
                self.held.insert((by, about));
                self.changed_ms = ms;
                if !self.sick.contains(&by) && !self.sick.contains(&about) {
                    self.held_dead.insert(about);
                }
            }
            News::Up { ms, by, about } => {
                self.held.remove(&(by, about));
                self.changed_ms = ms;
            }
            News::ReplicaMarked { about, .. } => {
                self.marked_like(about).replicas.insert(about);
            }
            News::Written { about, .. } => {
                self.marked_like(about).nodes.insert(about);
            }
            _ => {}
        }
        Ok(Some(news))
    }

    /// Returns the marks of the members that are as healthy as this one.
    fn marked_like(&mut self, member: usize) -> &mut Marked {
        if self.sick.contains(&member) {
            &mut self.sick_marked
        } else {
            &mut self.healthy_marked
        }
    }

    /// Reads events until `find` returns a value. Returns `None` if `time` passes first.
    async fn until<T>(
        &mut self,
        time: Duration,
        mut find: impl FnMut(News) -> Option<T>,
    ) -> anyhow::Result<Option<T>> {
        let deadline = Instant::now() + time;
        while let Some(news) = self.next(deadline).await? {
            let found = find(news);
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Waits for `time`, and records events meanwhile.
    pub(super) async fn wait(&mut self, time: Duration) -> anyhow::Result<()> {
        self.until(time, |_| None::<()>).await?;
        Ok(())
    }

    /// Awaits `other`, and records the cluster's events meanwhile.
    pub(super) async fn during<T>(&mut self, other: impl Future<Output = T>) -> anyhow::Result<T> {
        tokio::pin!(other);
        loop {
            tokio::select! {
                outcome = &mut other => return Ok(outcome),
                heard = self.wait(FORMED_MAX) => heard?,
            }
        }
    }

    /// Returns the false positives since the last call.
    pub(super) fn wronged(&mut self) -> Wronged {
        Wronged {
            held_dead: std::mem::take(&mut self.held_dead).len(),
            marked: self.healthy_marked.take(),
        }
    }

    /// Sends commands, and returns when the last one was executed, by the cluster's clock.
    async fn order(&mut self, orders: impl IntoIterator<Item = Order>) -> anyhow::Result<u64> {
        let (mut lines, mut left) = (String::new(), 0);
        for order in orders {
            lines.push_str(&format!("{order}\n"));
            left += 1;
        }
        self.orders.write_all(lines.as_bytes()).await?;
        let last = |news| {
            let News::Did { ms } = news else { return None };
            left -= 1;
            (left == 0).then_some(ms)
        };
        let done = self.until(NOTICED_MAX, last).await?;
        done.with_context(|| format!("the cluster did not run these commands: {lines}"))
    }

    async fn sent(&mut self) -> anyhow::Result<(u64, u64)> {
        let order = format!("{}\n", Order::Sent);
        self.orders.write_all(order.as_bytes()).await?;
        let sent = |news| match news {
            News::Sent { datagrams, bytes } => Some((datagrams, bytes)),
            _ => None,
        };
        let sent = self.until(NOTICED_MAX, sent).await?;
        sent.context("the cluster did not report its traffic")
    }

    /// Measures a member's steady-state traffic and CPU time per second.
    pub(super) async fn rest(&mut self, rest: Duration) -> anyhow::Result<Rest> {
        let process = self.child.id().context("the cluster's process has ended")?;
        let (before, watch) = (self.sent().await?, ProcessWatch::start(process));
        self.wait(rest).await?;
        let cpu_ms = watch.cpu_s(MEMBERS) * 1_000.0;
        let after = self.sent().await?;
        let each = |count: f64| count / self.members as f64 / rest.as_secs_f64();
        let datagrams = (after.0 - before.0) as f64;
        let bytes = with_headers(datagrams, (after.1 - before.1) as f64);
        Ok(Rest {
            datagrams: each(datagrams),
            bytes: each(bytes),
            cpu_ms: each(cpu_ms),
        })
    }

    /// Crashes a member, and returns the detection time in seconds: infinite if the crash was never detected.
    /// With `by_writing`, that is the time until its replica is marked.
    pub(super) async fn kill(&mut self, victim: usize, by_writing: bool) -> anyhow::Result<f64> {
        let at = self.order([Order::Kill(victim)]).await?;
        self.sick.insert(victim);
        let limit = if by_writing {
            MARKED_WITHIN
        } else {
            NOTICED_MAX
        };
        let mut deadline = Instant::now() + limit;
        let observers = self.members - self.sick.len();
        let mut noticed = BTreeMap::new();
        while let Some(news) = self.next(deadline).await? {
            let seconds = |ms: u64| ms.saturating_sub(at) as f64 / 1_000.0;
            match news {
                News::ReplicaMarked { ms, about } if by_writing && about == victim => {
                    return Ok(seconds(ms));
                }
                News::Down { ms, by, about }
                    if !by_writing && about == victim && !self.sick.contains(&by) =>
                {
                    noticed.entry(by).or_insert(seconds(ms));
                    if noticed.len() == observers {
                        break;
                    }
                    if 2 * noticed.len() > observers {
                        deadline = deadline.min(Instant::now() + STRAGGLERS_MAX);
                    }
                }
                _ => {}
            }
        }
        // Members that never detected the crash count as infinitely slow.
        let mut times: Vec<f64> = noticed.into_values().collect();
        times.resize(observers, f64::INFINITY);
        Ok(percentile(&times, 50).unwrap_or(f64::INFINITY))
    }

    /// Waits until the crashed members' Nodes are marked, and returns how many never were.
    pub(super) async fn unmarked_nodes(&mut self) -> anyhow::Result<usize> {
        let deadline = Instant::now() + MARKED_WITHIN;
        loop {
            let unmarked = self.sick.difference(&self.sick_marked.nodes).count();
            if unmarked == 0 || self.next(deadline).await?.is_none() {
                return Ok(unmarked);
            }
        }
    }

    /// Injects the anomaly into the highest-numbered members, and then waits for the cluster to recover.
    pub(super) async fn suffer(
        &mut self,
        anomaly: &Anomaly,
        patience: Patience,
    ) -> anyhow::Result<Harm> {
        let sick = self.members - anomaly.sick..self.members;
        self.sick = sick.clone().collect();
        self.wronged();
        let mut healed_ms = 0;
        for _ in 0..anomaly.times {
            self.order(sick.clone().map(anomaly.begin)).await?;
            self.wait(anomaly.lasts).await?;
            healed_ms = self.order(sick.clone().map(Order::Heal)).await?;
            self.wait(anomaly.pause).await?;
        }
        let deadline = Instant::now() + patience.healed_max;
        loop {
            let calm = Instant::now() + patience.calm;
            let spoke = self.next(calm.min(deadline)).await?.is_some();
            if !spoke && (self.held.is_empty() || Instant::now() >= deadline) {
                break;
            }
        }
        let healed_s = self.changed_ms.saturating_sub(healed_ms) as f64 / 1_000.0;
        self.sick.clear();
        Ok(Harm {
            wronged: self.wronged(),
            sick_marked: self.sick_marked.take(),
            healed_s: self.held.is_empty().then_some(healed_s),
        })
    }

    pub(super) async fn stop(self) -> anyhow::Result<()> {
        let Self {
            mut child, orders, ..
        } = self;
        drop(orders);
        if tokio::time::timeout(STOPPED_MAX, child.wait())
            .await
            .is_err()
        {
            child.kill().await?;
        }
        Ok(())
    }
}
