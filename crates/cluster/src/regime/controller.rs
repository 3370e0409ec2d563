//! What the controller managers' command lines say.
//!
//! Where they run as static pods (kubeadm and its like), the kubelet shows them as mirror pods,
//! and their flags are there to be read. Elsewhere, and on managed control planes above all,
//! nothing is known of them, and nothing is taken for granted.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;

/// `--node-monitor-grace-period` of 1.32 and later, if it is not set.
const GRACE_UNSET: Duration = Duration::from_secs(50);

/// What is known of the controller managers' settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Controller {
    /// `--node-monitor-grace-period`: the shortest, where they differ.
    pub grace: Option<Duration>,
    /// The value of `--node-liveness-source` (KEP-6371), if known.
    pub source: Option<Source>,
}

/// The component that detects node failures, as set by `--node-liveness-source` (KEP-6371).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The node lifecycle controller.
    Kubelet,
    /// A detector like this one.
    External,
}

impl Controller {
    /// Derives the combined settings from these pods' command lines. If any cannot be parsed,
    /// nothing is known, so that the least cautious setting is not assumed for all.
    #[must_use]
    pub fn of(pods: &[Pod]) -> Self {
        let each: Option<Vec<Self>> = pods.iter().map(Self::of_one).collect();
        let each = each.unwrap_or_default();
        let external =
            !each.is_empty() && each.iter().all(|it| it.source == Some(Source::External));
        let kubelet = !each.is_empty() && !external;
        Self {
            grace: each.iter().filter_map(|it| it.grace).min(),
            source: external
                .then_some(Source::External)
                .or(kubelet.then_some(Source::Kubelet)),
        }
    }

    fn of_one(pod: &Pod) -> Option<Self> {
        let containers = &pod.spec.as_ref()?.containers;
        let words: Vec<&str> = containers
            .iter()
            .flat_map(|container| container.command.iter().chain(&container.args).flatten())
            .map(String::as_str)
            .collect();
        words
            .iter()
            .any(|word| word.ends_with("kube-controller-manager"))
            .then_some(())?;
        let grace = match flag(&words, "node-monitor-grace-period") {
            None => GRACE_UNSET,
            Some(text) => go_duration(text)?,
        };
        let external = flag(&words, "node-liveness-source") == Some("external");
        Some(Self {
            grace: Some(grace),
            source: Some(if external {
                Source::External
            } else {
                Source::Kubelet
            }),
        })
    }
}

/// The value of `--name=value` or `--name value`; the last one counts.
fn flag<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    let value = |(index, word): (usize, &&'a str)| {
        let rest = word.strip_prefix("--")?.strip_prefix(name)?;
        match rest.strip_prefix('=') {
            Some(value) => Some(value),
            None if rest.is_empty() => words.get(index + 1).copied(),
            None => None,
        }
    };
    words.iter().enumerate().filter_map(value).next_back()
}

/// A duration as Go's flags take it, such as `1m30s`.
fn go_duration(text: &str) -> Option<Duration> {
    // jiff also accepts spaces and signs.
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || c == '.');
    let parsed: jiff::SignedDuration = text.parse().ok().filter(|_| is_plain)?;
    parsed.try_into().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(command: &[&str]) -> Pod {
        let pod = json!({"spec": {"containers": [{"name": "c", "command": command}]}});
        serde_json::from_value(pod).unwrap()
    }

    /// Guards against advice that rests on one of several controller managers, or on none.
    #[test]
    fn the_shortest_grace_of_all_counts_and_an_unreadable_one_voids_all() {
        let relaxed = pod(&[
            "kube-controller-manager",
            "--node-monitor-grace-period=10m0s",
        ]);
        let default = pod(&["/usr/bin/kube-controller-manager", "--leader-elect=true"]);
        let apart = pod(&[
            "kube-controller-manager",
            "--node-monitor-grace-period",
            "90s",
        ]);
        let odd = pod(&["kube-controller-manager", "--node-monitor-grace-period=ten"]);
        let wrapped = pod(&["sh", "-c", "exec something"]);
        let grace = |pods: &[Pod]| Controller::of(pods).grace.map(|grace| grace.as_secs());
        assert_eq!(grace(std::slice::from_ref(&relaxed)), Some(600));
        assert_eq!(grace(&[relaxed.clone(), default]), Some(50));
        assert_eq!(grace(&[relaxed.clone(), apart]), Some(90));
        assert_eq!(grace(&[relaxed.clone(), odd]), None);
        assert_eq!(grace(&[relaxed, wrapped]), None);
        assert_eq!(Controller::of(&[]), Controller::default());
    }

    /// Guards the external mode: it is on only where all of them have it.
    #[test]
    fn one_controller_manager_that_watches_kubelets_is_enough() {
        let external = pod(&["kube-controller-manager", "--node-liveness-source=external"]);
        let usual = pod(&["kube-controller-manager"]);
        let source = |pods: &[Pod]| Controller::of(pods).source;
        assert_eq!(
            source(std::slice::from_ref(&external)),
            Some(Source::External)
        );
        assert_eq!(source(&[external, usual]), Some(Source::Kubelet));
    }

    #[test]
    fn durations_are_read_as_go_writes_them() {
        let seconds = |text| go_duration(text).map(|it| it.as_secs_f64());
        assert_eq!(seconds("1h2m3.5s"), Some(3723.5));
        assert_eq!(seconds("250ms"), Some(0.25));
        for wrong in ["", "10", "m", "-5s", "5 s", "1.2.3s", "5d"] {
            assert_eq!(seconds(wrong), None, "{wrong:?}");
        }
    }
}
