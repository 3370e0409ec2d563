//! Parses and validates scenario files. Errors name the line or key.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use toml::Spanned;
use toml::de::{DeTable, Deserializer};

use crate::expect::{Expect, Of};
use crate::fault::{Fault, Target};
use crate::topology::TopologyError;
use crate::units::Span;
use crate::{Event, Scenario, Setting};

/// An error in a scenario file.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// The TOML is malformed or does not match the schema; the message names the line and key.
    #[error("{0}")]
    Form(#[from] toml::de::Error),
    /// The topology is invalid.
    #[error("[topology]: {0}")]
    Topology(#[from] TopologyError),
    /// A value matches the schema but is invalid for this scenario.
    #[error("{place}: {message}")]
    Value {
        /// The key or table that contains the invalid value.
        place: String,
        /// What is wrong with it, and what to write instead.
        message: String,
    },
}

/// The contents of a scenario file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScenarioFile {
    /// The cluster, its faults and the expected results.
    pub scenario: Scenario,
    /// The `[[setting]]` tables.
    pub settings: Vec<Setting>,
}

#[derive(Serialize, Deserialize)]
struct SettingTables {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    setting: Vec<Setting>,
}

impl From<Scenario> for ScenarioFile {
    fn from(scenario: Scenario) -> Self {
        Self {
            scenario,
            settings: Vec::new(),
        }
    }
}

impl ScenarioFile {
    /// Parses and validates a scenario file.
    ///
    /// # Errors
    /// The first error in the file.
    pub fn parse(text: &str) -> Result<Self, ScenarioError> {
        // Two passes, because serde's `flatten` would accept unknown keys and lose line numbers.
        let mut table = DeTable::parse(text)?;
        let SettingTables { setting: settings } = deserialize(table.clone(), text)?;
        table.get_mut().remove("setting");
        let scenario = validate(deserialize(table, text)?)?;
        for (index, setting) in settings.iter().enumerate() {
            if let Some(message) = setting.error(&scenario.topology, scenario.lasts) {
                let place = format!("[[setting]] {}", index + 1);
                return Err(ScenarioError::Value { place, message });
            }
        }
        Ok(Self { scenario, settings })
    }

    /// Serializes the file as TOML.
    ///
    /// # Errors
    /// If TOML serialization fails, which it does not for a valid file.
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        let setting = self.settings.clone();
        let settings = toml::to_string(&SettingTables { setting })?;
        Ok(format!("{}\n{settings}", self.scenario.to_toml()?))
    }
}

fn deserialize<'a, T: Deserialize<'a>>(
    table: Spanned<DeTable<'a>>,
    text: &str,
) -> Result<T, toml::de::Error> {
    T::deserialize(Deserializer::from(table)).map_err(|mut error| {
        error.set_input(Some(text));
        error
    })
}

/// Parses and validates a scenario file that has no settings. [`ScenarioFile::parse`] reads any.
///
/// # Errors
/// The first error in the file.
pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
    validate(toml::from_str(text)?)
}

fn validate(scenario: Scenario) -> Result<Scenario, ScenarioError> {
    scenario.topology.check()?;
    let place = |index: usize, event: &Event| match &event.name {
        Some(name) => format!("[[fault]] {} ({name})", index + 1),
        None => format!("[[fault]] {}", index + 1),
    };
    let invalid = |place: String, message: String| Err(ScenarioError::Value { place, message });
    if scenario.lasts == Span::ZERO {
        return invalid("lasts".to_owned(), "must be longer than 0s".to_owned());
    }
    let mut names = BTreeSet::new();
    for (index, event) in scenario.faults.iter().enumerate() {
        if let Some(message) = event_error(&scenario, event) {
            return invalid(place(index, event), message);
        }
        if let Some(name) = &event.name
            && (name == "every" || !names.insert(name.as_str()))
        {
            let message = format!("the name {name:?} is taken; use another");
            return invalid(place(index, event), message);
        }
    }
    for (index, expect) in scenario.expects.iter().enumerate() {
        if let Some(Of::Fault(name)) = expect.of()
            && !names.contains(name.as_str())
        {
            let message = format!("no fault is named {name:?}; the names are {names:?}");
            return invalid(format!("[[expect]] {}", index + 1), message);
        }
    }
    Ok(scenario)
}

fn event_error(scenario: &Scenario, event: &Event) -> Option<String> {
    if event.at >= scenario.lasts {
        return Some(format!(
            "at = {}: the run ends at {}",
            event.at, scenario.lasts
        ));
    }
    if event.times == 0 {
        return Some("times = 0: leave the fault out instead".to_owned());
    }
    if event.times > 1 && event.every == Span::ZERO {
        return Some(format!(
            "times = {} without every: set the interval between occurrences",
            event.times
        ));
    }
    if event.times > 1 && event.lasts.is_none_or(|lasts| lasts > event.every) {
        return Some(format!(
            "the fault repeats every {} and must end before it repeats: set a shorter `for`",
            event.every
        ));
    }
    if let Fault::Join {
        address_of: Some(node),
        ..
    } = event.what
        && node >= scenario.topology.nodes
    {
        return Some(format!(
            "address_of = {node}: there are {} nodes at the start, counted from 0",
            scenario.topology.nodes
        ));
    }
    let targets = match &event.what {
        Fault::Cut { from, to, .. } | Fault::Loss { from, to, .. } => vec![from, to],
        other => other.target().into_iter().collect(),
    };
    targets
        .into_iter()
        .find_map(|target| target_error(scenario, target))
}

fn target_error(scenario: &Scenario, target: &Target) -> Option<String> {
    // Nodes that join later may be named.
    let joining = scenario.faults.iter().map(|event| match event.what {
        Fault::Join { count, .. } => count.saturating_mul(event.times),
        _ => 0,
    });
    let nodes = joining.fold(scenario.topology.nodes, u32::saturating_add);
    match target {
        Target::Nodes(list) | Target::Except(list) => {
            let unknown = list.iter().find(|node| **node >= nodes)?;
            Some(format!(
                "node {unknown}: there are {nodes} nodes, counted from 0"
            ))
        }
        Target::Zone(zone) if *zone >= scenario.topology.zones => Some(format!(
            "zone {zone}: there are {} zones, counted from 0",
            scenario.topology.zones
        )),
        Target::Random(count) if *count > nodes => {
            Some(format!("random = {count}: there are {nodes} nodes"))
        }
        _ => None,
    }
}

impl Expect {
    /// The nodes that the expectation applies to, if it selects any.
    #[must_use]
    pub const fn of(&self) -> Option<&Of> {
        match self {
            Self::Written { of, .. }
            | Self::ReplicasLeave { of, .. }
            | Self::ReplicasStay { of }
            | Self::ReplicasReturn { of, .. }
            | Self::PodsMarked { of, .. }
            | Self::MayBeWritten { of, .. }
            | Self::WrittenAtMost { of, .. }
            | Self::Noticed { of, .. }
            | Self::Decided { of, .. }
            | Self::EndsAs { of, .. }
            | Self::ReadyBy { of, .. }
            | Self::OneMesh { of, .. }
            | Self::InTreeOnly { of }
            | Self::Suspended { of } => Some(of),
            Self::NotNoticed { .. }
            | Self::NoFalseDowns
            | Self::FalseDownsAtMost { .. }
            | Self::LeaderChangesAtMost { .. }
            | Self::TakenBackAtMost { .. }
            | Self::MembersAtMost { .. }
            | Self::InboxAtMost { .. }
            | Self::RequestsAtMost { .. }
            | Self::TrafficAtMost { .. } => None,
        }
    }
}
