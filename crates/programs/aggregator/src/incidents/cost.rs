//! Keeps the cost of one incident: its patches as they are stored, and reads of its pods and Services.

use std::time::Duration;

use swimlet_api::v1::cost::Cost;
use swimlet_api::v1::history::Incident;
use swimlet_judge::Plan;
use swimlet_kube_io::Cost as CostRead;
use swimlet_protocol::Moment;

/// The nodes that fail together have their incidents by then, and the first step has marked their replicas.
const FIRST_READ_AFTER: Duration = Duration::from_secs(2);
/// The least time between two reads while a Service has no endpoint, or after an error.
pub(super) const READ_AGAIN_AFTER: Duration = Duration::from_secs(30);

pub(super) struct CostTrack {
    pub(super) was_draining: bool,
    /// When the next read is due; `None` if none is needed.
    pub(super) read_at: Option<Moment>,
    /// The first of the Services that had no endpoint at the latest read, and their number.
    pub(super) lost_now: Option<(String, usize)>,
    /// A read may count a marked pod before its patch is reported, so the two counts are kept apart.
    early_patches: u32,
}

impl CostTrack {
    pub(super) fn new(now: Moment, incident: &Incident) -> Self {
        let recorded = incident.cost.as_ref();
        let is_settled = recorded.is_some_and(|cost| cost.complete && cost.lost_services == 0);
        Self {
            was_draining: [Plan::Cordon, Plan::Removal]
                .iter()
                .any(|plan| plan.as_str() == incident.plan),
            read_at: (!is_settled).then(|| now + FIRST_READ_AFTER),
            lost_now: None,
            early_patches: recorded.map_or(0, |cost| cost.left_early),
        }
    }

    pub(super) fn handle_early_patch(&mut self, cost: &mut Cost) {
        self.early_patches = self.early_patches.saturating_add(1);
        count_as_left(cost, self.early_patches);
    }

    /// The first read counts the pods, and the worst one the Services. `again_at` is the time for another.
    pub(super) fn handle_read(&mut self, cost: &mut Cost, read: &CostRead, again_at: Moment) {
        if !std::mem::replace(&mut cost.complete, true) {
            cost.waited = (read.waiting.iter())
                .map(|(reason, pods)| ((*reason).to_owned(), *pods))
                .collect();
            cost.waited
                .insert(Cost::NOT_MARKED.to_owned(), read.marked + read.unmarked);
            let left_early = std::mem::take(&mut cost.left_early);
            count_as_left(cost, left_early.max(read.marked));
        }
        let lost = &read.lost_services;
        if lost.len() > cost.lost_services as usize {
            cost.lost_services = lost.len().try_into().unwrap_or(u32::MAX);
            cost.lost_service_names = lost.iter().take(Cost::NAMES_MAX).cloned().collect();
        }
        self.lost_now = lost.first().map(|name| (name.clone(), lost.len()));
        self.read_at = (!lost.is_empty()).then_some(again_at);
    }
}

/// Raises the number of pods that left early to `pods`, at the expense of the replicas that were not marked.
fn count_as_left(cost: &mut Cost, pods: u32) {
    let more = pods.saturating_sub(cost.left_early);
    cost.left_early += more;
    if let Some(unmarked) = cost.waited.get_mut(Cost::NOT_MARKED) {
        *unmarked = unmarked.saturating_sub(more);
    }
    cost.waited.retain(|_, pods| *pods > 0);
}
