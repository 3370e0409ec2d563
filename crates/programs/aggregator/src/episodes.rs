//! Groups the current incidents for the status page, so that a lost zone is one entry.

use std::cmp::Reverse;

use swimlet_api::v1::cost::Cost;
use swimlet_api::v1::history::Incident;
use swimlet_api::v1::live::Episode;

use crate::incidents::Current;

const EPISODES_MAX: usize = 40;
/// Equal incidents that begin within this time form one episode. The zone-confirmation breaker has the same window.
const GROUPED_WITHIN_MS: u64 = 60_000;
const NAMES_MAX: usize = 8;

/// Returns the latest episodes, newest first. Their ages count from `wall_ms`, which is Unix time.
pub(crate) fn of<'a>(incidents: impl Iterator<Item = Current<'a>>, wall_ms: u64) -> Vec<Episode> {
    let mut incidents = Vec::from_iter(incidents);
    incidents.sort_by_key(|current| Reverse(current.incident.began_ms));
    let mut episodes: Vec<Episode> = Vec::new();
    let mut costs: Vec<Cost> = Vec::new();
    for Current {
        incident, is_away, ..
    } in incidents
    {
        let age_ms = wall_ms.saturating_sub(incident.began_ms);
        let new = Episode {
            verdict: incident.verdict.clone(),
            rule: incident.rule.clone(),
            cause: match incident.describe_cause() {
                cause if incident.planned && !cause.starts_with("planned") => {
                    format!("planned, {cause}")
                }
                cause => cause.to_owned(),
            },
            outcome: Some(steps(incident).to_owned()),
            last_ms_ago: age_ms,
            ..Episode::default()
        };
        let is_equal = |other: &Episode| {
            (&other.verdict, &other.cause, &other.outcome)
                == (&new.verdict, &new.cause, &new.outcome)
                && age_ms - other.last_ms_ago <= GROUPED_WITHIN_MS
        };
        let index = episodes.iter().position(is_equal).unwrap_or(episodes.len());
        if index == EPISODES_MAX {
            continue;
        }
        let cost = incident.cost.clone().unwrap_or_default();
        if index == episodes.len() {
            episodes.push(new);
            costs.push(cost);
        } else {
            costs[index].merge(&cost);
        }
        let episode = &mut episodes[index];
        episode.first_ms_ago = age_ms;
        episode.nodes += 1;
        episode.ended += usize::from(!is_away);
        let ended_ms_ago = incident.away_ms.map(|away| age_ms.saturating_sub(away));
        episode.ended_ms_ago = ended_ms_ago.into_iter().chain(episode.ended_ms_ago).min();
        if episode.names.len() < NAMES_MAX {
            episode.names.push(incident.node.clone());
        }
    }
    for (episode, cost) in episodes.iter_mut().zip(costs) {
        episode.cost = (cost != Cost::default()).then(|| cost.describe());
    }
    episodes
}

/// Says what was marked and restored.
const fn steps(incident: &Incident) -> &'static str {
    let has_marked_node = incident.node_marked_ms.is_some();
    match incident.marked_ms {
        None if incident.kubernetes_ms.is_some() => "Node marked by Kubernetes",
        None => "mark suppressed",
        Some(_) if !incident.enforced && has_marked_node => {
            "observe mode: the Node would be marked"
        }
        Some(_) if !incident.enforced => "observe mode: replicas would be marked",
        Some(_) if has_marked_node => "Node marked",
        Some(_) if incident.pods_restored_ms.is_some() => "replicas marked and restored",
        Some(_) if incident.pods_left_ms.is_some() => "replicas marked",
        Some(_) => "no replica marked",
    }
}
