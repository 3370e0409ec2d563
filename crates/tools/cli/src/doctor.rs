//! `swimlet doctor`: checks the installation, and suggests the next step for each finding.
//!
//! [`facts`] does all I/O, with a timeout on every request. [`checks`] only evaluates the facts, so
//! every finding can be tested without a cluster.

mod accounts;
mod admission;
mod agent_errors;
mod brief_outages;
mod checks;
mod cleaners;
mod cpu_limit;
mod election;
mod endpoints;
mod events;
mod facts;
mod fencing;
mod helm;
mod installer;
mod kueue;
mod node_leases;
mod node_webhooks;
mod nodes;
mod pod_admission;
mod proof_checks;
mod rollouts;
mod status_loops;
mod workloads;

use std::process::ExitCode;

use serde::Serialize;

use super::cluster::Cluster;
use super::text::{Page, Tone};
use crate::config::ClientConfig;
use facts::Facts;

/// The result of a check, from best to worst. The serialized names appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Health {
    #[serde(rename = "fine")]
    Ok,
    /// The check could not run.
    Unknown,
    #[serde(rename = "odd")]
    Warning,
    #[serde(rename = "broken")]
    Failed,
}

/// One check and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Check {
    name: &'static str,
    health: Health,
    reason: String,
    /// The suggested command or step.
    next: Option<String>,
}

/// The JSON output.
#[derive(Debug, Serialize)]
pub(super) struct Findings {
    health: Health,
    checks: Vec<Check>,
    /// Why swimlet cannot take the place of node Leases. scripts/kubeadm-leases reads it.
    unmet_lease_requirements: Vec<&'static str>,
}

/// Runs the checks and prints them. Exits with 0 if all pass, 1 if one warns or cannot run, and 2
/// if one fails.
pub(super) async fn run(config: &ClientConfig) -> ExitCode {
    let findings = match Cluster::connect(config).await {
        Ok(cluster) => Findings::gather(&cluster).await,
        Err(error) => Findings::new(
            vec![Check::failed("API server", error.to_string())],
            vec![checks::NO_AGGREGATOR],
        ),
    };
    super::print(config.output, &findings, || page(&findings));
    ExitCode::from(match findings.health {
        Health::Ok => 0,
        Health::Unknown | Health::Warning => 1,
        Health::Failed => 2,
    })
}

impl Findings {
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let facts = Facts::gather(cluster).await;
        Self::new(checks::all(&facts), checks::unmet_requirements(&facts))
    }

    fn new(checks: Vec<Check>, unmet_lease_requirements: Vec<&'static str>) -> Self {
        Self {
            health: worst(&checks),
            checks,
            unmet_lease_requirements,
        }
    }
}

impl Check {
    fn new(name: &'static str, health: Health, reason: impl Into<String>) -> Self {
        Self {
            name,
            health,
            reason: reason.into(),
            next: None,
        }
    }

    fn ok(name: &'static str, reason: impl Into<String>) -> Self {
        Self::new(name, Health::Ok, reason)
    }

    fn warning(name: &'static str, reason: impl Into<String>) -> Self {
        Self::new(name, Health::Warning, reason)
    }

    fn failed(name: &'static str, reason: impl Into<String>) -> Self {
        Self::new(name, Health::Failed, reason)
    }

    fn unknown(name: &'static str, reason: impl Into<String>) -> Self {
        Self::new(name, Health::Unknown, reason)
    }

    fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }
}

fn worst(checks: &[Check]) -> Health {
    let health = checks.iter().map(|check| check.health);
    health.max().unwrap_or(Health::Unknown)
}

pub(super) fn page(findings: &Findings) -> Page {
    let mut page = Page::default();
    for check in &findings.checks {
        let (label, tone) = match check.health {
            Health::Ok => ("ok", Tone::Good),
            Health::Unknown => ("unknown", Tone::Warning),
            Health::Warning => ("warning", Tone::Warning),
            Health::Failed => ("FAILED", Tone::Bad),
        };
        page.row(label, &format!("{}: {}", check.name, check.reason), tone);
        if let Some(next) = &check.next {
            page.command(next);
        }
    }
    let count = |health| {
        findings
            .checks
            .iter()
            .filter(|check| check.health == health)
            .count()
    };
    page.heading(&format!(
        "{} ok, {} with warnings, {} unknown, {} failed",
        count(Health::Ok),
        count(Health::Warning),
        count(Health::Unknown),
        count(Health::Failed)
    ));
    page.paragraph("`swimlet impact` shows what stays down when a node fails.");
    page
}

#[cfg(test)]
mod tests;
