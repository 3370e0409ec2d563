//! Whether every node's connection cleaner can work.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_api::v1::connections::Cleaner;

use super::{NAMES_MAX, name_list};
use crate::connections::BACKENDS_HIDDEN;
use crate::doctor::Check;
use crate::doctor::cleaners::{Cleaners, PodState};
use crate::doctor::facts::Facts;
use crate::text::{as_u64, count};

const NAME: &str = "connection cleaner";

/// Returns no check if the cleaners are off.
pub(super) fn check(facts: &Facts) -> Option<Check> {
    let cleaners = match facts.cleaners.as_ref()? {
        Ok(cleaners) => cleaners,
        Err(why) => return Some(Check::unknown(NAME, why)),
    };
    let (problems, connected) = (problems(facts, cleaners), &cleaners.connected);
    let mut missing_services = connected.iter().filter(|cleaner| cleaner.misses_services());
    if problems.is_empty()
        && let Some(Cleaner { node, .. }) = missing_services.next()
    {
        let reason = format!(
            "it closes only direct connections to pods, as on {node}: {BACKENDS_HIDDEN}. Give \
             clients timeouts"
        );
        return Some(Check::warning(NAME, reason).next(format!(
            "kubectl -n {} logs -l app.kubernetes.io/component=connection-cleaner --prefix --tail=-1",
            facts.namespace
        )));
    }
    let reason = if !problems.is_empty() {
        let problems = problems.iter().take(NAMES_MAX);
        let texts = problems.map(|(cause, nodes)| format!("on {}: {cause}", name_list(nodes)));
        format!("it cannot work {}", texts.collect::<Vec<_>>().join("; "))
    } else if connected.is_empty() {
        "it is enabled, but no cleaner pod runs".to_owned()
    } else if !connected.iter().any(|cleaner| cleaner.sees_pods) {
        "no cleaner finds a pod's network namespace; check that connectionCleaner.netnsDir is the \
         container runtime's directory for them"
            .to_owned()
    } else {
        let nodes = count(as_u64(connected.len()), "node");
        let mut text = match connected.iter().filter(|cleaner| !cleaner.enforces).count() {
            0 => format!("works on {nodes}"),
            observing => format!("works on {nodes}; on {observing} it only observes"),
        };
        let without_pods = connected.iter().filter(|cleaner| !cleaner.sees_pods);
        let without_pods: Vec<_> = without_pods.map(|cleaner| cleaner.node.clone()).collect();
        if !without_pods.is_empty() {
            // That is right for a node that has only host-network pods.
            text += &format!(
                "; it finds no pod's network namespace on {}",
                name_list(&without_pods)
            );
        }
        return Some(Check::ok(NAME, text));
    };
    Some(Check::warning(NAME, reason).next(format!(
        "kubectl -n {} get pods -l app.kubernetes.io/component=connection-cleaner -o wide",
        facts.namespace
    )))
}

/// Returns the affected nodes by cause. Another check reports the nodes that are down.
fn problems(facts: &Facts, cleaners: &Cleaners) -> BTreeMap<String, Vec<String>> {
    let mut problems = BTreeMap::<_, Vec<_>>::new();
    let down = facts.nodes.iter().flatten().filter(|node| !node.ready);
    let mut handled: BTreeSet<_> = down
        .map(|node| &node.name)
        .chain(facts.down_nodes())
        .collect();
    let status = facts.discovery.best_status();
    let port = status.and_then(|status| status.settings["cleaner-port"]["value"].as_str());
    let port = port.unwrap_or("10277");
    let reported = cleaners.connected.iter().map(|cleaner| {
        let problem = cleaner.problem.clone();
        (
            &cleaner.node,
            problem.filter(|_| !cleaner.misses_services()),
        )
    });
    let missing = cleaners.pods.iter().map(|(node, state)| {
        let cause = match state {
            PodState::NotRunning(cause) => format!("its pod does not run ({cause})"),
            PodState::Starting => "its pod is new and may still wait for the CA, so check again \
                                   in three minutes"
                .to_owned(),
            PodState::NotReady => format!(
                "no aggregator has answered it, and its log says why (it needs the CA, and UDP \
                 {port} to the aggregators)"
            ),
            PodState::Ready => format!(
                "it has reached an aggregator before, but is not connected to the leader (if \
                 that lasts, check UDP {port} to the leader's node)"
            ),
        };
        (node, Some(cause))
    });
    for (node, cause) in reported.chain(missing) {
        // A cleaner's own report comes first, and takes precedence over its pod's state.
        let is_first = handled.insert(node);
        if is_first && let Some(cause) = cause {
            problems.entry(cause).or_default().push(node.clone());
        }
    }
    problems
}
