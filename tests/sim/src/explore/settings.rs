//! Adds random pools, database pods, a fencer, Services, obstacles to heartbeat requests and to the marks of pods,
//! hung hosts and starved aggregators to a seed's schedule.

use std::num::NonZeroU32;

use super::external::sometimes_make_external;
use super::generate::{Rng, generate, hangs};
use crate::invariants::STARVED_EXTRA_TIME;
use crate::scenario::{Feature, Pool, Scenario, ScenarioFile, Setting};
use swimlet_scenario::{Profile, Span};

/// Separates these random numbers from those of the faults and of the world.
const STREAM: u64 = u64::from_be_bytes(*b"settings");
const SERVICES_STREAM: u64 = u64::from_be_bytes(*b"services");
const HANGS_STREAM: u64 = u64::from_be_bytes(*b"stutters");

/// Generates the scenario of [`generate`], with random settings for about half of the seeds. A few
/// become long runs in external mode.
#[must_use]
pub fn generate_file(seed: u64) -> ScenarioFile {
    let mut file = ScenarioFile::from(generate(seed));
    let mut rng = Rng::new(seed ^ STREAM);
    if !rng.one_in(2) {
        add_settings(&mut file, &mut rng);
    }
    add_services(&mut file, &mut Rng::new(seed ^ SERVICES_STREAM));
    let mut rng = Rng::new(seed ^ HANGS_STREAM);
    if rng.one_in(3) {
        let hangs = hangs(&mut rng, &file.scenario);
        file.scenario.faults.extend(hangs);
        file.scenario.faults.sort_by_key(|event| event.at);
    }
    sometimes_make_external(&mut file, seed);
    file
}

fn add_settings(file: &mut ScenarioFile, rng: &mut Rng) {
    let mut features: Vec<_> = (0..rng.up_to(2)).map(|_| pool(rng)).collect();
    if rng.one_in(2) {
        features.push(Feature::Database);
    }
    if !rng.one_in(3) {
        // A slow report can arrive after the machine has booted again.
        let latency = Span::from_millis(rng.pick(&[50, 50, 2_000, 20_000]));
        features.push(Feature::Fencer { latency });
    }
    if rng.one_in(2) {
        let hangs = rng.one_in(2);
        features.push(Feature::FailingPull { hangs });
    }
    if rng.one_in(2) {
        features.push(obstacle(rng));
    }
    for feature in features {
        file.settings.push(setting(rng, &file.scenario, feature));
    }
    if rng.one_in(2) {
        // A little more than a mass failure keeps busy, or twice that. With less, a leader's queue never drains.
        let millicores = 10.max(file.scenario.topology.nodes / 3) * rng.pick(&[1, 2]);
        let limit =
            NonZeroU32::new(millicores).map(|millicores| Feature::AggregatorCpu { millicores });
        file.settings.extend(limit.map(Setting::new));
        // Marks may come later, and the run must last long enough to show that they come.
        let lasts = file.scenario.lasts.duration() + STARVED_EXTRA_TIME;
        file.scenario.lasts = Span::from_secs(lasts.as_secs());
    }
}

/// Adds Services that the loss of a few nodes can empty, and sometimes failing probes and a webhook on pods.
fn add_services(file: &mut ScenarioFile, rng: &mut Rng) {
    let nodes = file.scenario.topology.nodes;
    for _ in 0..nodes.min(12) {
        let size = rng.pick(&[1, 2, 2, 2, 3]);
        let members = (0..size).map(|_| rng.up_to(u64::from(nodes) - 1) as u32);
        file.settings.push(Setting {
            nodes: Some(members.collect()),
            ..Setting::new(Feature::Service {
                node_local: rng.one_in(10),
            })
        });
    }
    if rng.one_in(3) {
        (file.settings).push(setting(rng, &file.scenario, Feature::FailingProbe));
    }
    if rng.one_in(4) {
        let latency = Span::from_secs(rng.pick(&[0, 2, 5, 30]));
        let denies = latency == Span::ZERO || rng.one_in(3);
        (file.settings).push(setting(
            rng,
            &file.scenario,
            Feature::PodWebhook { latency, denies },
        ));
    }
}

fn obstacle(rng: &mut Rng) -> Feature {
    match rng.up_to(3) {
        0 => Feature::NodeRequestsDenied,
        1 => Feature::SlowApiServer {
            by: Span::from_secs(rng.pick(&[1, 3, 10])),
        },
        _ => Feature::Webhook {
            latency: Span::from_secs(rng.pick(&[1, 2, 10])),
        },
    }
}

fn pool(rng: &mut Rng) -> Feature {
    Feature::Pool(Pool {
        observe: rng.one_in(8),
        profile: rng.pick(&[None, None, Some(Profile::Fast), Some(Profile::Cautious)]),
        node_mark_delay: rng
            .pick(&[None, None, Some(0), Some(10), Some(40)])
            .map(Span::from_secs),
        max_marked: rng.pick(&[None, Some(0), Some(1), Some(1), Some(3)]),
    })
}

fn setting(rng: &mut Rng, scenario: &Scenario, feature: Feature) -> Setting {
    let mut setting = Setting::new(feature);
    if !rng.one_in(3) {
        let nodes = (0..scenario.topology.nodes).filter(|_| !rng.one_in(3));
        setting.nodes = Some(nodes.collect());
    }
    // A change matters most while the judge has an open suspicion.
    let change = rng.pick(&scenario.faults).at.as_micros() + rng.up_to(20_000) * 1_000;
    match rng.up_to(3) {
        0 => setting.at = Span::from_micros(change),
        1 => setting.lasts = Some(Span::from_micros(change)),
        _ => {}
    }
    setting
}
