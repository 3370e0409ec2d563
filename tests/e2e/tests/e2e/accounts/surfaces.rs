//! What an operator sees: the plugin's commands, the status page in a browser, and Prometheus.

use std::process::Stdio;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use swimlet_e2e::{SOON, World};
use swimlet_fixtures::browser::Browser;
use swimlet_rig::{Node, eventually};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use crate::prometheus::Prometheus;

/// A failure begins with the first unanswered probe, and the test sees a write through its next poll.
pub(super) const TOLERANCE_S: f64 = 2.5;

pub(super) struct Surfaces<'a> {
    world: &'a World,
    pub(super) prometheus: Prometheus,
    pub(super) browser: Browser,
    _dashboard: Child,
}

/// A failure, by the test's own clock.
pub(super) struct Outage {
    pub(super) node: Node,
    pub(super) began: Timestamp,
    pub(super) verdict: &'static str,
    pub(super) cause: &'static str,
}

impl Outage {
    pub(super) fn begin(node: Node, verdict: &'static str, cause: &'static str) -> Self {
        let began = Timestamp::now();
        Self {
            node,
            began,
            verdict,
            cause,
        }
    }

    pub(super) fn age_s(&self) -> f64 {
        Timestamp::now().duration_since(self.began).as_secs_f64()
    }

    fn began_s(&self) -> f64 {
        self.began.as_duration().as_secs_f64()
    }

    /// Checks a Unix time.
    fn check_start(&self, seconds: f64) -> Result<()> {
        let error = seconds - self.began_s();
        ensure!(
            error.abs() <= TOLERANCE_S,
            "its start is off by {error:.1} s"
        );
        Ok(())
    }
}

impl<'a> Surfaces<'a> {
    pub(super) async fn open(world: &'a World) -> Self {
        let mut dashboard = world
            .plugin(&["dashboard", "--no-open", "-o", "json"])
            .await;
        let dashboard = dashboard.stdout(Stdio::piped()).kill_on_drop(true);
        let mut dashboard = dashboard.spawn().unwrap();
        let mut lines = BufReader::new(dashboard.stdout.take().unwrap()).lines();
        let line = lines.next_line().await.unwrap().unwrap();
        let page: Value = serde_json::from_str(&line).unwrap();
        let mut browser = Browser::start(world.folder());
        browser.open(page["url"].as_str().unwrap(), (1_280, 900));
        browser.until("#state", "No node is down");
        let surfaces = Self {
            world,
            prometheus: Prometheus::start(world).await,
            browser,
            _dashboard: dashboard,
        };
        surfaces
            .wait_value("sum(swimlet_nodes_down)", |down| down == 0.0)
            .await;
        surfaces
    }

    /// Waits until all surfaces tell this one outage, with this much marked.
    pub(super) async fn agree_on(&mut self, outage: &Outage, marked: &str) {
        let Outage { verdict, cause, .. } = *outage;
        let name = outage.node.name();
        let expected =
            json!({ "health": "down", "verdict": verdict, "cause": cause, "marked": marked });
        let is_told = |account: &Value, asked: Timestamp| {
            let mut fields = expected.as_object().unwrap().iter();
            ensure!(
                fields.all(|(key, value)| account[key] == *value),
                "{account:#}"
            );
            // The command's answer is from some moment of its run.
            let age = account["for_ms"].as_f64().unwrap_or_default() / 1_000.0;
            let at_least = asked.duration_since(outage.began).as_secs_f64() - TOLERANCE_S;
            ensure!(
                (at_least..outage.age_s() + TOLERANCE_S).contains(&age),
                "{account:#}"
            );
            Ok(())
        };
        let commands = eventually(SOON, "status and explain", async || {
            let asked = Timestamp::now();
            let (status, explain) = (
                self.json(&["status"]).await?,
                self.json(&["explain", name]).await?,
            );
            ensure!(status["down"] == json!([name]), "{status:#}");
            let mut nodes = status["nodes"].as_array().into_iter().flatten();
            is_told(
                &nodes.find(|node| node["name"] == name).unwrap()["account"],
                asked,
            )?;
            is_told(&explain["report"]["standing"]["account"], asked).map(Some)
        });
        commands.await.unwrap();
        self.browser.until("#state", name);
        self.browser.until("#list", verdict);
        let labels = format!(
            r#"affected_node="{name}",verdict="{verdict}",cause="{cause}",marked="{marked}""#
        );
        let series = format!("max(swimlet_node_down_start_time_seconds{{{labels}}})");
        self.wait_start(&series, outage).await;
    }

    /// Waits until the outage is over, and checks its times in `history`. Returns its incident.
    pub(super) async fn agree_on_the_end(
        &mut self,
        outage: &Outage,
        words: &str,
        times: &[(&str, f64)],
    ) -> Value {
        let (name, verdict) = (outage.node.name(), outage.verdict);
        let fields = json!({ "open": false, "cause": outage.cause });
        let incident = self.world.wait_incident(name, fields).await;
        let seconds = |field: &str| incident[field].as_f64().expect(field) / 1_000.0;
        outage.check_start(seconds("began_ms")).unwrap();
        for (field, measured) in times {
            let told = seconds("began_ms") + seconds(field) - outage.began_s();
            eprintln!("{name} {field}: the history {told:.1}, the test {measured:.1}");
            assert!(
                (told - measured).abs() <= TOLERANCE_S,
                "{field}: {incident:#}"
            );
        }
        let text = self.world.plugin(&["history"]).await.output().await;
        let text = String::from_utf8(text.unwrap().stdout).unwrap();
        eprintln!("{text}");
        assert!(
            text.lines()
                .any(|row| row.contains(name) && row.contains(words)),
            "{text}"
        );
        self.browser.until("#incidents", words);
        // The newest row may be that of a time without a leader.
        let rows = self.browser.text("#incidents");
        let newest = rows.lines().find(|row| row.contains(name));
        assert!(newest.is_some_and(|row| row.contains(words)), "{rows}");
        self.browser.until("#state", "No node is down");
        let labels = format!(r#"affected_node="{name}",verdict="{verdict}",state="recovered""#);
        let series = format!("max(swimlet_node_problem_start_time_seconds{{{labels}}})");
        self.wait_start(&series, outage).await;
        incident
    }

    /// Waits until a counter's sum over all aggregators, past and present, is within half a percent of this.
    pub(super) async fn wait_total(&self, counter: &str, expected: f64) {
        let total = format!("sum(max_over_time({counter}[1h]))");
        self.wait_value(&total, |found| (found - expected).abs() <= expected / 200.0)
            .await;
    }

    async fn wait_start(&self, series: &str, outage: &Outage) {
        // The gauge has whole seconds.
        self.wait_value(series, |start| outage.check_start(start + 0.5).is_ok())
            .await;
    }

    pub(super) async fn wait_value(&self, expression: &str, is_right: impl Fn(f64) -> bool) {
        let found = eventually(2 * SOON, expression, async || {
            let line = self.prometheus.try_query(expression)?;
            let value = line
                .split(" => ")
                .nth(1)
                .and_then(|rest| rest.split(' ').next());
            ensure!(
                value.and_then(|it| it.parse().ok()).is_some_and(&is_right),
                "{line}"
            );
            Ok(Some(()))
        });
        found.await.unwrap();
    }

    async fn json(&self, arguments: &[&str]) -> Result<Value> {
        let mut command = self.world.plugin(arguments).await;
        let output = command.args(["-o", "json"]).output().await?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}
