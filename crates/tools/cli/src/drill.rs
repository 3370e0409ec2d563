//! `swimlet drill`: measures what the clients of a Service see when the user cuts a node's power.
//!
//! [`plan`] checks that the drill can work, [`workload`] creates and removes the pods that run
//! [`pod`], and [`poll`] reads them and the API. [`timeline`] and [`causes`] do no I/O.

mod causes;
mod plan;
pub(crate) mod pod;
mod poll;
#[cfg(test)]
mod tests;
mod timeline;
mod workload;

use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::{Arg, ArgMatches, Command, value_parser};
use serde_json::json;
use swimlet_process::{SettingsFor, Signals, setting_arguments};
use swimlet_protocol::NodeName;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Cluster;
use crate::config::Output;
use crate::impact;
use crate::text::{Page, Tone, sanitize};
use plan::Plan;
use poll::Poller;
use timeline::{Ending, Entry, Stage, Timeline};
use workload::Workload;

/// The time for the pods to start and to reach each other. Their nodes already have the image.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// The subcommand `drill`, and the hidden one that its pods run.
#[must_use]
pub fn commands() -> [Command; 2] {
    let node = Arg::new("node").value_name("NODE").required(true);
    let limit = Arg::new("timeout").long("timeout").value_name("SECONDS");
    let limit = limit.value_parser(value_parser!(u64).range(1..=3_600));
    let drill = Command::new("drill")
        .about("Measure how long a Service's clients fail when you cut a node's power")
        .after_help(
            "Runs up to six unprivileged pods and a Service in swimlet's namespace, and removes \
             them afterwards. The pods count as replicas. It never stops a node itself. Exits with \
             0 if it measured until new requests recovered and the Node was marked, with a working \
             control plane, otherwise with 1.",
        )
        .arg(
            (node.value_parser(|text: &str| crate::text::node_name(text).parse::<NodeName>()))
                .help("The Node whose power you will cut"),
        )
        .arg((limit.default_value("600")).help("How long to wait for the cut and the recovery"))
        .arg(impact::assumptions_flag())
        .args(setting_arguments(SettingsFor::Client));
    [drill, pod::command()]
}

pub(crate) struct Options {
    node: String,
    impact: impact::Options,
    timeout: Duration,
}

impl Options {
    pub(crate) fn parse(flags: &ArgMatches) -> Option<Self> {
        let node = flags.get_one::<NodeName>("node")?.to_string();
        Some(Self {
            impact: impact::Options::for_node(&node, flags),
            node,
            timeout: Duration::from_secs(*flags.get_one("timeout")?),
        })
    }
}

pub(crate) async fn run(cluster: &Cluster, options: Options, output: Output) -> Result<ExitCode> {
    // An error may quote the API server or a container.
    let result = drill(cluster, &options, output).await;
    result.map_err(|error| anyhow!(sanitize(&format!("{error:#}"))))
}

async fn drill(cluster: &Cluster, options: &Options, output: Output) -> Result<ExitCode> {
    let show = |page: Page| match output {
        Output::Text => page.print(),
        Output::Json => page.print_to_stderr(),
    };
    let plan = Plan::make(cluster, options).await?;
    let mut page = plan.expected.page();
    page.paragraph("Starting the drill's pods. Leave the node on for now.");
    show(page);

    let mut signals = Signals::listen()?;
    let mut workload = Workload::new(cluster, plan.agents);
    let measured = async {
        // A signal waits for this, because a cancelled request could create an object after the removal.
        workload.create(START_TIMEOUT + options.timeout).await?;
        measure(&mut workload, options, signals.next(), show).await
    };
    let measured = measured.await;
    if let Ok((ending, timeline)) = &measured {
        let left_out = Vec::from_iter(workload.left_out.values());
        let slow = causes::of(timeline, plan.is_control_plane);
        let report = json!({ "node": options.node, "expected": plan.expected, "result": ending,
            "timeline": timeline, "slow": slow, "left_out": left_out });
        crate::print(output, &report, || causes::page(&slow));
    }
    // The objects are removed even if the measurement failed.
    let removed = tokio::select! {
        removed = workload.remove() => removed,
        _ = signals.next() => Err(anyhow!("interrupted")),
    };
    let mut page = Page::default();
    if let Err(why) = &removed {
        page.paragraph(&format!("Cannot remove the drill's objects: {why}. Run:"));
        page.command(&workload.removal_command());
    } else {
        page.paragraph("Removed the drill's pods and Service.");
    }
    show(page);
    let (ending, timeline) = measured?;
    let is_valid = timeline.iter().all(|entry| entry.stage != Stage::Unwatched);
    Ok(crate::exit_code(
        ending == Ending::Complete && is_valid && removed.is_ok(),
    ))
}

/// Waits for the pods, asks for the cut, and shows each stage once it is known.
async fn measure(
    workload: &mut Workload<'_>,
    options: &Options,
    interrupt: impl Future,
    show: impl Fn(Page),
) -> Result<(Ending, Vec<Entry>)> {
    let mut interrupt = pin!(interrupt);
    let (mut poller, mut timeline) = tokio::select! {
        started = start(workload, &options.node) => started?,
        _ = &mut interrupt => return Ok((Ending::Interrupted, Vec::new())),
    };
    let mut page = Page::default();
    let never_ran = Vec::from_iter(workload.left_out.keys().copied());
    list_left_out(&mut page, workload, &[]);
    page.paragraph(&format!(
        "Cut the power of {} now, and leave it off until the drill ends, which usually takes about \
         a minute. Ctrl-C cancels.",
        options.node
    ));
    page.heading("Timeline");
    show(page);

    let mut deadline = pin!(sleep(options.timeout));
    let ending = loop {
        tokio::select! {
            read = poller.read_into(&mut timeline, workload) => read?,
            () = &mut deadline => break Ending::TimedOut,
            _ = &mut interrupt => break Ending::Interrupted,
        }
        show(rows(&timeline.advance()));
        if let Some(ending) = timeline.ending() {
            break ending;
        }
    };
    let mut page = rows(&timeline.close());
    list_left_out(&mut page, workload, &never_ran);
    page.paragraph(ending.describe());
    if let (Ending::TimedOut, Some(error)) = (ending, poller.error()) {
        page.row("Error", error, Tone::Warning);
    }
    show(page);
    Ok((ending, timeline.into_entries()))
}

/// Returns once a failed request can only be due to the cut.
async fn start<'a, 'cluster: 'a>(
    workload: &mut Workload<'cluster>,
    node: &'a str,
) -> Result<(Poller<'a>, Timeline)> {
    let mut last_obstacle = String::new();
    let since = Instant::now();
    let started = timeout(START_TIMEOUT, async {
        while let Some(pending) = workload.pending(since).await? {
            last_obstacle = pending;
            sleep(Duration::from_secs(1)).await;
        }
        let mut timeline = Timeline::new(workload.clients());
        let mut poller = Poller::new(workload, node).await?;
        while let Some(problem) = timeline.obstacle() {
            last_obstacle = poller.error().cloned().unwrap_or(problem);
            poller.read_into(&mut timeline, workload).await?;
        }
        Ok((poller, timeline))
    });
    let started = started.await.ok();
    started
        .with_context(|| format!("the drill did not start in {START_TIMEOUT:?}: {last_obstacle}"))?
}

fn list_left_out(page: &mut Page, workload: &Workload<'_>, already_listed: &[usize]) {
    for (index, client) in &workload.left_out {
        if !already_listed.contains(index) {
            let text = format!("the client on {}: {}", client.node, client.reason);
            page.row("Left out", &text, Tone::Warning);
        }
    }
}

fn rows(entries: &[Entry]) -> Page {
    let mut page = Page::default();
    for entry in entries {
        let (time, tone) = match entry.seconds {
            Some(seconds) if entry.uncertainty_s() < 1.5 => {
                (format!("{seconds:.1} s"), Tone::Plain)
            }
            Some(seconds) => (
                format!("{:.0} to {seconds:.0} s", entry.earliest),
                Tone::Plain,
            ),
            None => (
                format!("over {:.0} s", entry.earliest.floor()),
                Tone::Warning,
            ),
        };
        let client = entry.client.as_ref().map(|node| format!("{node}: "));
        let text = client.unwrap_or_default() + &entry.text;
        page.row(&format!("{time:>11}"), &text, tone);
    }
    page
}
