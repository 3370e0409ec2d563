//! The default demo: nodes crash, and both steps follow. While their Nodes wait for the delay, another
//! node pauses and returns unharmed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use anyhow::{bail, ensure};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::{DemoCluster, DemoNode};
use super::printer::{Tone, format_names, format_seconds, millis};
use super::runner::Runner;
use super::snapshot::{self, Snapshot};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for each step: twice the node mark delay.
const STEP_TIMEOUT: Duration = Duration::from_secs(80);
/// The least length of the pause, which is usual for a cloud's maintenance.
const PAUSE: Duration = Duration::from_secs(8);

/// Something that happens to each of some nodes.
struct Step {
    /// Its name in JSON.
    event: &'static str,
    /// It follows the node's name.
    text: &'static str,
    has_happened: fn(&Snapshot, &str) -> bool,
}

const REPLICAS_LEAVE: Step = Step {
    event: "replicas_not_ready",
    text: "has its replica marked NotReady, which leaves its Service (step 1)",
    has_happened: |now, node| !now.replicas.contains(node),
};
const NODE_IS_MARKED: Step = Step {
    event: "unknown",
    text: "is Ready=Unknown (step 2)",
    has_happened: |now, node| now.status(node) == "Unknown",
};
const PODS_LEAVE: Step = Step {
    event: "pods_not_ready",
    text: "has its other pods marked NotReady",
    has_happened: |now, node| !now.serving.contains(node),
};
const RECOVERS: Step = Step {
    event: "ready_again",
    text: "and its pods are Ready again, as reported by the kubelet",
    has_happened: |now, node| now.status(node) == "True" && now.replicas.contains(node),
};
const PAUSED_REPLICA_LEAVES: Step = Step {
    event: "paused_replica_not_ready",
    ..REPLICAS_LEAVE
};
const REPLICA_RETURNS: Step = Step {
    event: "restored",
    text: "has its replica back in its Service; its Node and its other pods never changed",
    has_happened: |now, node| now.replicas.contains(node),
};

/// Crashes `kill` nodes, waits for both steps, and powers them on again.
pub(super) async fn run(
    runner: &mut Runner,
    cluster: &DemoCluster,
    kill: u16,
) -> anyhow::Result<()> {
    let mut nodes = cluster.nodes.iter().rev();
    let victims = Vec::from_iter(nodes.by_ref().take(kill.into()));
    let names = Vec::from_iter(victims.iter().map(|node| node.name.to_string()));
    for victim in &victims {
        victim.crash().await?;
    }
    runner.record_crash(victims.iter().map(|node| node.key));
    let text = format!("{} crashes", names.join(", "));
    runner.print(Tone::Bad, "killed", &text, json!({ "killed": names }));
    let replicas = wait_for(runner, &REPLICAS_LEAVE, &names).await?;
    // The leader must keep its quorum.
    let spare = nodes
        .next()
        .filter(|_| (victims.len() + 1) * 2 < cluster.nodes.len());
    let paused = match spare {
        Some(node) => Some((node.name.as_str(), pause(runner, node).await?)),
        None => None,
    };
    let unknown = wait_for(runner, &NODE_IS_MARKED, &names).await?;
    let pods = wait_for(runner, &PODS_LEAVE, &names).await?;
    for victim in &victims {
        victim.recover().await?;
    }
    let text = format!(
        "{} is powered on again; only its kubelet can set Ready=True",
        names.join(", ")
    );
    runner.print(Tone::Neutral, "returned", &text, json!({ "nodes": names }));
    wait_for(runner, &RECOVERS, &names).await?;
    summarize(
        runner,
        cluster,
        &names,
        [&replicas, &unknown, &pods],
        paused,
    )
}

/// Pauses a node until its replica has left, and returns how long after its host that was back.
async fn pause(runner: &mut Runner, node: &DemoNode) -> anyhow::Result<Duration> {
    let (name, ends) = (node.name.to_string(), Instant::now() + PAUSE);
    node.crash().await?;
    let text = format!("meanwhile, {name} pauses, as a virtual machine does during maintenance");
    runner.print(Tone::Bad, "paused", &text, json!({ "node": name }));
    let names = [name];
    wait_for(runner, &PAUSED_REPLICA_LEAVES, &names).await?;
    sleep_until(ends).await;
    let (resumed, text) = (Instant::now(), format!("{} runs again", node.name));
    node.thaw().await?;
    runner.print(Tone::Neutral, "resumed", &text, json!({ "node": names[0] }));
    wait_for(runner, &REPLICA_RETURNS, &names).await?;
    Ok(resumed.elapsed())
}

/// Prints the step for each node when it happens. Returns their times since the crash, in ms.
async fn wait_for(runner: &mut Runner, step: &Step, nodes: &[String]) -> anyhow::Result<Vec<u64>> {
    let (deadline, mut times) = (Instant::now() + STEP_TIMEOUT, BTreeMap::new());
    loop {
        let snapshot = Snapshot::read(&runner.client).await?;
        runner.print_notifications();
        let since = runner.since_kill();
        for node in nodes {
            if (step.has_happened)(&snapshot, node) && !times.contains_key(node) {
                times.insert(node, millis(since));
                let reason = snapshot.reason(node);
                let fields =
                    json!({ "node": node, "reason": reason, "since_kill_ms": millis(since) });
                let text = format!("{node} {}", step.text);
                runner.print(Tone::Good, step.event, &text, fields);
            }
        }
        let Some(late) = nodes.iter().find(|node| !times.contains_key(node)) else {
            return Ok(nodes.iter().map(|node| times[node]).collect());
        };
        if Instant::now() > deadline {
            bail!(
                "timed out after {STEP_TIMEOUT:?} waiting until {late} {}",
                step.text
            );
        }
        runner.progress(&format!("{} since the crash", format_seconds(since)));
        sleep(POLL_INTERVAL).await;
    }
}

fn summarize(
    runner: &Runner,
    cluster: &DemoCluster,
    names: &[String],
    times: [&[u64]; 3],
    paused: Option<(&str, Duration)>,
) -> anyhow::Result<()> {
    let marked = snapshot::marked_nodes(&cluster.fake_api);
    let killed = BTreeSet::from_iter(names.iter().cloned());
    let false_positives = marked.difference(&killed).count();
    let pause = |(node, back)| json!({ "node": node, "restored_after_ms": millis(back) });
    let object = json!({
        "event": "summary",
        "nodes": cluster.nodes.len(),
        "killed": names,
        "replicas_not_ready_ms": times[0],
        "unknown_ms": times[1],
        "pods_not_ready_ms": times[2],
        "paused": paused.map_or(Value::Null, pause),
        "false_writes": false_positives,
    });
    let slowest = |ms: &[u64]| Duration::from_millis(ms.iter().copied().max().unwrap_or(0));
    let [replicas, unknown, pods] = times.map(slowest).map(format_seconds);
    let mut text = format!(
        "{} of {} nodes crashed. Replicas left their Service after {replicas}; Kubernetes alone takes \
         40 to 60 s.\nReady=Unknown after {unknown}, other pods NotReady after {pods}; false \
         positives: {false_positives}.\n",
        names.len(),
        cluster.nodes.len(),
    );
    if let Some((node, back)) = paused {
        let back = format_seconds(back);
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{node} only paused. Its replica was back {back} after its host."
        );
    }
    runner.print_summary(&text, &object);
    ensure!(
        marked == killed,
        "marked nodes: {}; crashed nodes: {}",
        format_names(&marked),
        format_names(&killed)
    );
    Ok(())
}
