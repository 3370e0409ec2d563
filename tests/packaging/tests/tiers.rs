//! Every test target belongs to one tier, so that none is skipped without anyone noticing.

use std::fs;
use std::path::{Path, PathBuf};

use swimlet_packaging::repository;
use toml::{Table, Value};

/// Its cases run against the fake API server in `cargo test`, and against a real one in `tests/run`.
const SPLIT: &str = "contract";

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(repository().join(path)).unwrap()
}

/// The tier and the name of each target in tests/tiers.
fn listed() -> Vec<(String, String)> {
    let list = read("tests/tiers");
    let lines = list
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let entry = |line: &str| {
        let words: Vec<_> = line.split_whitespace().map(String::from).collect();
        let [tier, _lane, name] = words.try_into().unwrap();
        (tier, name)
    };
    lines.map(entry).collect()
}

fn manifests() -> Vec<Table> {
    let workspace: Table = read("Cargo.toml").parse().unwrap();
    let mut folders = Vec::new();
    for member in workspace["workspace"]["members"].as_array().unwrap() {
        let member = member.as_str().unwrap();
        match member.strip_suffix("/*") {
            None => folders.push(PathBuf::from(member)),
            Some(parent) => {
                let entries = fs::read_dir(repository().join(parent)).unwrap();
                folders.extend(entries.map(|entry| entry.unwrap().path()));
            }
        }
    }
    folders
        .iter()
        .map(|folder| read(folder.join("Cargo.toml")).parse().unwrap())
        .collect()
}

#[test]
fn each_target_that_cargo_test_leaves_out_is_listed_once() {
    let mut left_out = vec![SPLIT.to_owned()];
    for manifest in manifests() {
        let targets = manifest
            .get("test")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let off = targets.filter(|target| target.get("test") == Some(&Value::Boolean(false)));
        left_out.extend(off.map(|target| target["name"].as_str().unwrap().to_owned()));
    }
    let mut listed: Vec<_> = listed().into_iter().map(|(_, name)| name).collect();
    left_out.sort();
    listed.sort();
    assert_eq!(
        listed, left_out,
        "tests/tiers must list exactly the targets with `test = false`"
    );
}

#[test]
fn a_command_runs_each_tier() {
    for (tier, name) in listed() {
        assert!(
            ["real", "upgrade", "full"].contains(&tier.as_str()),
            "nothing runs the tier {tier} of {name}"
        );
    }
}
