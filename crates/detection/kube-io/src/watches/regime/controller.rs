//! Reads the controller managers' settings from their command lines.
//!
//! Static pods, as kubeadm uses, are visible as mirror pods. Elsewhere, especially on managed
//! control planes, the settings are unknown and no default is assumed.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;

use swimlet_kube_logic::{Controller, Detection, GRACE_DEFAULT_MIN, LivenessSource};

const GRACE_FLAG: &str = "node-monitor-grace-period";
/// The default `--node-monitor-grace-period` since Kubernetes 1.32.
const GRACE_DEFAULT: Duration = Duration::from_secs(50);

/// The slowest of these pods. Only all of them together can show the default.
pub(super) fn detection_of(pods: &[Pod]) -> Option<Detection> {
    let each = pods.iter().map(|pod| of_one(pod)?.detection());
    let each: Vec<_> = each.collect();
    let slowest = each.iter().copied().max()??;
    (slowest > Detection::Default || !each.contains(&None)).then_some(slowest)
}

/// Derives the combined settings from these pods' command lines. If any cannot be parsed,
/// nothing is known, so that the least cautious setting is not assumed for all.
#[must_use]
pub fn controller_of(pods: &[Pod]) -> Controller {
    let each: Option<Vec<Controller>> = pods.iter().map(of_one).collect();
    let each = each.unwrap_or_default();
    let external = !each.is_empty()
        && each
            .iter()
            .all(|one| one.source == Some(LivenessSource::External));
    let kubelet = !each.is_empty() && !external;
    Controller {
        grace: each.iter().filter_map(|one| one.grace).min(),
        source: external
            .then_some(LivenessSource::External)
            .or(kubelet.then_some(LivenessSource::Kubelet)),
    }
}

fn of_one(pod: &Pod) -> Option<Controller> {
    let containers = &pod.spec.as_ref()?.containers;
    let args: Vec<&str> = containers
        .iter()
        .flat_map(|container| container.command.iter().chain(&container.args).flatten())
        .map(String::as_str)
        .collect();
    args.iter()
        .any(|arg| arg.ends_with("kube-controller-manager"))
        .then_some(())?;
    let mut controller = controller_of_arguments(&args)?;
    let mut images = containers
        .iter()
        .filter_map(|container| container.image.as_deref());
    if flag(&args, GRACE_FLAG).is_none() && images.any(is_before_1_32) {
        controller.grace = Some(GRACE_DEFAULT_MIN);
    }
    Some(controller)
}

/// Derives the settings from one controller manager's arguments; `None` if they cannot be
/// parsed.
#[must_use]
pub fn controller_of_arguments(args: &[&str]) -> Option<Controller> {
    let grace = match flag(args, GRACE_FLAG) {
        None => GRACE_DEFAULT,
        Some(text) => go_duration(text)?,
    };
    let external = flag(args, "node-liveness-source") == Some("external");
    Some(Controller {
        grace: Some(grace),
        source: Some(if external {
            LivenessSource::External
        } else {
            LivenessSource::Kubelet
        }),
    })
}

/// Returns whether the image's tag names a Kubernetes release before 1.32.
fn is_before_1_32(image: &str) -> bool {
    let version = image.split_once(":v1.").map(|(_, version)| version);
    let minor = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    minor.is_some_and(|minor| minor < 32)
}

/// Returns the value of `--name=value` or `--name value`. The last one wins.
fn flag<'a>(args: &[&'a str], name: &str) -> Option<&'a str> {
    let value = |(index, arg): (usize, &&'a str)| {
        let rest = arg.strip_prefix("--")?.strip_prefix(name)?;
        match rest.strip_prefix('=') {
            Some(value) => Some(value),
            None if rest.is_empty() => args.get(index + 1).copied(),
            None => None,
        }
    };
    args.iter().enumerate().filter_map(value).next_back()
}

/// Parses a Go duration, such as `1m30s`.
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

    /// Any of the controller managers may become the leader, so advice must be safe for all.
    #[test]
    fn the_shortest_grace_period_counts_unless_one_cannot_be_parsed() {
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
        let grace = |pods: &[Pod]| controller_of(pods).grace.map(|grace| grace.as_secs());
        assert_eq!(grace(std::slice::from_ref(&relaxed)), Some(600));
        assert_eq!(grace(&[relaxed.clone(), default]), Some(50));
        assert_eq!(grace(&[relaxed.clone(), apart]), Some(90));
        assert_eq!(grace(&[relaxed.clone(), odd]), None);
        assert_eq!(grace(&[relaxed, wrapped]), None);
        assert_eq!(controller_of(&[]), Controller::default());
    }

    #[test]
    fn the_source_is_external_only_if_every_controller_manager_says_so() {
        let external = pod(&["kube-controller-manager", "--node-liveness-source=external"]);
        let usual = pod(&["kube-controller-manager"]);
        let source = |pods: &[Pod]| controller_of(pods).source;
        assert_eq!(
            source(std::slice::from_ref(&external)),
            Some(LivenessSource::External)
        );
        assert_eq!(source(&[external, usual]), Some(LivenessSource::Kubelet));
    }

    #[test]
    fn one_slow_controller_manager_makes_detection_slow() {
        let default = pod(&["kube-controller-manager"]);
        let slow = pod(&["kube-controller-manager", "--node-monitor-grace-period=3m"]);
        let external = pod(&["kube-controller-manager", "--node-liveness-source=external"]);
        let wrapped = pod(&["sh", "-c", "exec something"]);
        let of = |pods: [&Pod; 2]| detection_of(&pods.map(Pod::clone));
        assert_eq!(of([&default, &default]), Some(Detection::Default));
        assert_eq!(of([&default, &slow]), Some(Detection::Slow));
        assert_eq!(of([&external, &wrapped]), Some(Detection::Off));
        assert_eq!(of([&default, &wrapped]), None);
        assert_eq!(detection_of(&[]), None);
    }

    #[test]
    fn the_default_grace_period_depends_on_the_release() {
        for (tag, seconds) in [("v1.31.4@sha256:00", 40), ("v1.32.0", 50), ("latest", 50)] {
            let mut pod = pod(&["kube-controller-manager"]);
            let image = format!("registry.example:5000/kube-controller-manager:{tag}");
            pod.spec.as_mut().unwrap().containers[0].image = Some(image);
            let grace = controller_of(&[pod]).grace;
            assert_eq!(grace, Some(Duration::from_secs(seconds)), "{tag}");
        }
    }

    #[test]
    fn go_durations_are_parsed() {
        let seconds = |text| go_duration(text).map(|duration| duration.as_secs_f64());
        assert_eq!(seconds("1h2m3.5s"), Some(3723.5));
        assert_eq!(seconds("250ms"), Some(0.25));
        for wrong in ["", "10", "m", "-5s", "5 s", "1.2.3s", "5d"] {
            assert_eq!(seconds(wrong), None, "{wrong:?}");
        }
    }
}
