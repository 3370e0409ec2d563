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

/// For a cluster to form.
pub(super) const FORMED_MAX: Duration = Duration::from_mins(10);
/// For a death to be noticed by most, on the busiest machine.
const NOTICED_MAX: Duration = Duration::from_mins(5);
/// The others do not move the median, and some never hear of it. They get so long before the next one dies.
const STRAGGLERS_MAX: Duration = Duration::from_secs(5);
/// For a process to end with its input.
const STOPPED_MAX: Duration = Duration::from_secs(10);

/// A cluster in its process.
pub(super) struct Cluster {
    child: Child,
    orders: ChildStdin,
    news: Lines<BufReader<ChildStdout>>,
    members: usize,
    /// Whom one may hold dead, and whose word does not count: the sick and the dead.
    sick: BTreeSet<usize>,
    /// Healthy members that a healthy one held dead, since it was last asked.
    held_dead: BTreeSet<usize>,
    /// Healthy members whose Nodes were written to be unreachable, since it was last asked.
    written: BTreeSet<usize>,
    /// The same of the sick, which live too.
    sick_written: BTreeSet<usize>,
    /// Who holds whom dead.
    held: BTreeSet<(usize, usize)>,
    /// When that changed last, in the cluster's time.
    changed_ms: u64,
}

/// What a member needs at rest, in a second.
pub(super) struct Rest {
    pub(super) datagrams: f64,
    pub(super) bytes: f64,
    pub(super) cpu_ms: f64,
}

/// What is wrong with some members, again and again.
#[derive(Clone, Debug)]
pub(super) struct Anomaly {
    /// How it begins; it ends with [`Order::Heal`].
    pub(super) begin: fn(usize) -> Order,
    /// How many are sick at once.
    pub(super) sick: usize,
    /// For how long.
    pub(super) lasts: Duration,
    /// For how long they are well then.
    pub(super) pause: Duration,
    pub(super) times: u32,
}

/// For how long a cluster is watched that was healed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// Without another word for so long it has calmed down.
    pub(super) calm: Duration,
    /// For everybody to take everything back.
    pub(super) healed_max: Duration,
}

/// Healthy members that were wronged.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wronged {
    /// A healthy one held them dead.
    pub(super) held_dead: usize,
    /// Their Nodes were written to be unreachable, which moves workloads away. Swimlet's alone.
    pub(super) written: usize,
}

/// What an anomaly did to the others.
#[derive(Debug)]
pub(super) struct Harm {
    pub(super) wronged: Wronged,
    /// Sick members whose Nodes were written to be unreachable. Swimlet's alone.
    pub(super) sick_written: usize,
    /// Until nobody held anybody living dead any more.
    pub(super) healed_s: Option<f64>,
}

impl Cluster {
    /// Starts a cluster; `None` if it does not form, because that takes more processor time than this machine
    /// has.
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
            written: BTreeSet::new(),
            sick_written: BTreeSet::new(),
            held: BTreeSet::new(),
            changed_ms: 0,
        };
        let is_formed = |news| (news == News::Formed).then_some(());
        // One that gives up says why on its standard error.
        let formed = cluster.until(FORMED_MAX, is_formed).await;
        if let Ok(Some(())) = formed {
            return Ok(Some(cluster));
        }
        // It would disturb the others.
        cluster.stop().await?;
        Ok(None)
    }

    /// The next news, which is noted; `None` at the deadline.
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
            News::Written { about, .. } if self.sick.contains(&about) => {
                self.sick_written.insert(about);
            }
            News::Written { about, .. } => {
                self.written.insert(about);
            }
            _ => {}
        }
        Ok(Some(news))
    }

    /// What is found in the first news that has it; `None` after that time.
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

    /// Lets time pass.
    pub(super) async fn wait(&mut self, time: Duration) -> anyhow::Result<()> {
        self.until(time, |_| None::<()>).await?;
        Ok(())
    }

    /// Waits for something else, and reads what the cluster tells meanwhile.
    pub(super) async fn during<T>(&mut self, other: impl Future<Output = T>) -> anyhow::Result<T> {
        tokio::pin!(other);
        loop {
            tokio::select! {
                outcome = &mut other => return Ok(outcome),
                heard = self.wait(FORMED_MAX) => heard?,
            }
        }
    }

    /// Who was wronged since the last call.
    pub(super) fn wronged(&mut self) -> Wronged {
        Wronged {
            held_dead: std::mem::take(&mut self.held_dead).len(),
            written: std::mem::take(&mut self.written).len(),
        }
    }

    /// Has things done, and says when the last one was, in the cluster's time.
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

    /// What a member sends in a second, and how long it computes for that.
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

    /// Kills a member, and says after how many seconds that was noticed: infinitely many if it never was.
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
                News::Written { ms, about } if by_writing && about == victim => {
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
        // Who never noticed it counts as the slowest.
        let mut times: Vec<f64> = noticed.into_values().collect();
        times.resize(observers, f64::INFINITY);
        Ok(percentile(&times, 50).unwrap_or(f64::INFINITY))
    }

    /// Has the last members suffer from something, and then waits until all is well.
    pub(super) async fn suffer(
        &mut self,
        anomaly: &Anomaly,
        patience: Patience,
    ) -> anyhow::Result<Harm> {
        let sick = self.members - anomaly.sick..self.members;
        self.sick = sick.clone().collect();
        self.wronged();
        self.sick_written.clear();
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
            sick_written: self.sick_written.len(),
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
