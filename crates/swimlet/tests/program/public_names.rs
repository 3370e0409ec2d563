//! Checks swimlet's public names against `tests/public-names.txt`, so that an upgrade cannot
//! break a user's flags, settings, queries, alert routes, Helm values or `/v1` clients.
//!
//! The names come from the built binary, the metric and alert tables, the chart and the `/v1`
//! types. `RENEW=1` adds new names to the list and never removes one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swimlet_api::v1;
use swimlet_judge::Verdict;
use swimlet_kube_io::{
    AGENT_LABEL, HOLD_ANNOTATION, PAUSE_ANNOTATION, ROTATE_ANNOTATION, ROTATION_ANNOTATION,
    WAIT_FOR_NODE_ANNOTATION,
};
use swimlet_monitoring::all_alerts;
use swimlet_process::catalogue;
use temp_dir::TempDir;

const LIST: &str = "tests/public-names.txt";
const RENEW: &str = "RENEW=1 cargo test --workspace --test program public_names";

/// Every kind of name. Each must yield at least one, or its extraction is broken.
const KINDS: [&str; 18] = [
    "alert",
    "annotation",
    "command",
    "condition-reason",
    "config-key",
    "env",
    "event-reason",
    "flag",
    "flag-value",
    "helm-choice",
    "helm-schema",
    "helm-value",
    "metric",
    "metric-label",
    "metric-label-value",
    "node-label",
    "v1-field",
    "v1-path",
];

/// Lines of the list, each `KIND NAME`.
#[derive(Default)]
struct Names(BTreeSet<String>);

impl Names {
    fn add(&mut self, kind: &str, name: &str) {
        assert!(KINDS.contains(&kind), "add {kind} to KINDS");
        self.0.insert(format!("{kind} {name}"));
    }
}

#[test]
fn public_names_match_the_committed_list() {
    let current = current_names();
    let text = read(LIST);
    let (comments, listed): (Vec<_>, Vec<_>) = text.lines().partition(|it| it.starts_with('#'));
    let listed = listed.into_iter().filter(|line| !line.is_empty());
    let mut listed: BTreeSet<_> = listed.map(str::to_owned).collect();
    if std::env::var_os("RENEW").is_some() {
        listed.extend(current.iter().cloned());
        let names = listed.iter().map(String::as_str);
        let lines: Vec<_> = comments.into_iter().chain(names).collect();
        std::fs::write(path(LIST), lines.join("\n") + "\n").unwrap();
    }

    let lines = |of: &BTreeSet<String>, without| {
        let names: Vec<_> = of.difference(without).map(String::as_str).collect();
        names.join("\n  ")
    };
    let (removed, added) = (lines(&listed, &current), lines(&current, &listed));
    let mut problems = Vec::new();
    if !removed.is_empty() {
        problems.push(format!(
            "These names in {LIST} were removed or renamed. Users depend on them, so restore \
             them:\n  {removed}"
        ));
    }
    if !added.is_empty() {
        problems.push(format!(
            "These names are not in {LIST}. Add them with `{RENEW}`:\n  {added}"
        ));
    }
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n\n"));
}

fn current_names() -> BTreeSet<String> {
    let mut names = Names::default();
    command_line(&mut names, &[]);
    monitoring(&mut names);
    helm(&mut names);
    api(&mut names);
    kubernetes(&mut names);
    for kind in KINDS {
        let prefix = format!("{kind} ");
        let found = names.0.iter().any(|name| name.starts_with(&prefix));
        assert!(found, "found no name of the kind {kind}");
    }
    names.0
}

fn path(from_root: &str) -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.join("../..").join(from_root)
}

fn read(from_root: &str) -> String {
    std::fs::read_to_string(path(from_root)).unwrap_or_else(|error| panic!("{from_root}: {error}"))
}

fn swimlet(command: &[&str], args: &[&str]) -> Output {
    let mut swimlet = Command::new(env!("CARGO_BIN_EXE_swimlet"));
    swimlet.env_clear().args(command).args(args);
    swimlet.output().unwrap()
}

/// The entries under a heading of clap's short help, each joined into one line.
fn entries(help: &str, heading: &str) -> Vec<String> {
    /// clap indents a flag by at most six columns, and its wrapped description by more.
    const CONTINUED: &str = "       ";
    let section = help.lines().skip_while(|line| *line != heading).skip(1);
    let mut entries: Vec<String> = Vec::new();
    for line in section.take_while(|line| line.is_empty() || line.starts_with(' ')) {
        match entries.last_mut() {
            Some(entry) if line.is_empty() || line.starts_with(CONTINUED) => {
                entry.push(' ');
                entry.push_str(line.trim());
            }
            _ => entries.push(line.trim().to_owned()),
        }
    }
    entries
}

/// The text between each `start` and the next `end`.
fn between<'a>(text: &'a str, start: &'a str, end: char) -> impl Iterator<Item = &'a str> {
    let rests = text.split(start).skip(1);
    rests.filter_map(move |rest| Some(rest.split_once(end)?.0))
}

/// Flags, environment variables and config keys of a command and its subcommands.
fn command_line(names: &mut Names, command: &[&str]) {
    let output = swimlet(command, &["-h"]);
    assert!(output.status.success(), "{command:?} -h: {output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let owner = [&["swimlet"], command].concat().join(" ");
    names.add("command", &owner);

    let mut settings = Vec::new();
    for option in entries(&help, "Options:") {
        let words = option.split_whitespace().map(|it| it.trim_end_matches(','));
        let flags: Vec<_> = words.take_while(|word| word.starts_with('-')).collect();
        for flag in &flags {
            names.add("flag", &format!("{owner} {flag}"));
        }
        let long = flags.last().unwrap();
        for value in between(&option, "[possible values: ", ']').flat_map(|it| it.split(", ")) {
            names.add("flag-value", &format!("{owner} {long}={value}"));
        }
        for variable in between(&option, "[env: ", ']') {
            names.add("env", &format!("{owner} {variable}"));
            settings.push(long.trim_start_matches('-').to_owned());
        }
    }
    for key in accepted_keys(command, settings) {
        names.add("config-key", &format!("{owner} {key}"));
    }
    for entry in entries(&help, "Commands:") {
        let subcommand = entry.split_whitespace().next().unwrap();
        if subcommand != "help" {
            command_line(names, &[command, &[subcommand]].concat());
        }
    }
}

/// Those of `keys` that the command accepts in its `--config` file.
///
/// The file also has an unknown key. It stops the command before it starts anything, and shows
/// what the error for a rejected key looks like.
fn accepted_keys(command: &[&str], mut keys: Vec<String>) -> Vec<String> {
    const UNKNOWN: &str = "no-such-key";
    if keys.is_empty() {
        return keys;
    }
    let all = keys.iter().map(String::as_str).chain([UNKNOWN]);
    let settings: Value = all.map(|key| (key, "")).collect();
    let folder = TempDir::new().unwrap();
    let file = folder.child("config.yaml");
    std::fs::write(&file, settings.to_string()).unwrap();
    let mut args = vec!["--config", file.to_str().unwrap()];
    if matches!(command, ["drill" | "explain" | "fence" | "unfence"]) {
        args.push("some-node");
    }
    let output = swimlet(command, &args);

    let errors = String::from_utf8(output.stderr).unwrap();
    let rejection = errors.lines().find(|line| line.contains(UNKNOWN));
    let rejection = rejection.unwrap_or_else(|| panic!("{command:?} accepts any key: {errors}"));
    keys.retain(|key| !errors.contains(&rejection.replace(UNKNOWN, key)));
    keys
}

fn monitoring(names: &mut Names) {
    let optional = [
        catalogue::pod_network::ALL,
        catalogue::fencer::ALL,
        catalogue::cleaner::ALL,
    ]
    .concat();
    for metric in catalogue::ALL.iter().chain(&optional) {
        names.add("metric", metric.name);
        for label in metric.labels {
            let name = format!("{} {}", metric.name, label.name);
            names.add("metric-label", &name);
            for value in label.values {
                names.add("metric-label-value", &format!("{name}={value}"));
            }
        }
    }
    for alert in all_alerts().unwrap() {
        names.add("alert", &alert.name);
    }
}

fn helm(names: &mut Names) {
    let values = serde_saphyr::from_str(&read("daemonset/values.yaml")).unwrap();
    fields(names, "helm-value", "", &values);
    let schema = serde_json::from_str(&read("daemonset/values.schema.json")).unwrap();
    properties(names, "", &schema);
}

fn properties(names: &mut Names, parent: &str, schema: &Value) {
    for choice in schema["enum"].as_array().into_iter().flatten() {
        names.add("helm-choice", &format!("{parent}={choice}"));
    }
    for (key, property) in schema["properties"].as_object().into_iter().flatten() {
        let name = format!("{parent}.{key}");
        names.add("helm-schema", &name);
        properties(names, &name, property);
    }
}

/// The path of every field in a document, as `jq` writes it.
fn fields(names: &mut Names, kind: &str, parent: &str, document: &Value) {
    for item in document.as_array().into_iter().flatten() {
        fields(names, kind, &format!("{parent}[]"), item);
    }
    for (key, value) in document.as_object().into_iter().flatten() {
        let name = format!("{parent}.{key}");
        names.add(kind, &name);
        fields(names, kind, &name, value);
    }
}

fn api(names: &mut Names) {
    let responses = [
        ("/v1/status", populated::<v1::Status>()),
        ("/v1/verdicts", populated::<v1::Verdicts>()),
        ("/v1/nodes/{name}", populated::<v1::NodeReport>()),
        ("/v1/delays", populated::<v1::delays::Delays>()),
        (
            "/v1/delays/{name}",
            json!(v1::delays::ProvenOff {
                uid: String::new(),
                age_ms: 0
            }),
        ),
        ("/v1/history", populated::<v1::history::History>()),
        ("/v1/live", populated::<v1::live::Update>()),
        ("/v1/network", populated::<v1::network::Network>()),
        ("/v1/election", populated::<v1::election::Election>()),
        ("/v1/load", populated::<v1::load::Load>()),
        ("/v1/reverts", populated::<v1::reverts::Reverts>()),
        ("/v1/workloads", populated::<v1::workloads::Workloads>()),
        ("/v1/endpoints", populated::<v1::endpoints::Endpoints>()),
        (
            "/v1/connections",
            populated::<v1::connections::Connections>(),
        ),
    ];
    for (route, response) in &responses {
        fields(names, "v1-field", &format!("{route} "), response);
    }
    let router = code("crates/programs/aggregator/src/http.rs");
    for route in between(&router, ".route(\"", '"') {
        let known = responses.iter().any(|(known, _)| *known == route);
        assert!(known, "add the response type of {route} to this test");
        names.add("v1-path", route);
    }
}

/// The JSON of a `T` in which every optional struct and every list of structs is present.
///
/// All `/v1` structs deserialize from `{}`. So this offers `{}` and `[{}]` for each empty field,
/// and keeps what survives a round trip through `T`.
fn populated<T: Default + Serialize + DeserializeOwned>() -> Value {
    let mut document = serde_json::to_value(T::default()).unwrap();
    let mut pointers = vec![String::new()];
    while let Some(pointer) = pointers.pop() {
        let field = document.pointer(&pointer).unwrap();
        if field.is_null() || *field == json!([]) {
            let filled = [json!({}), json!([{}])].into_iter().find_map(|filler| {
                let mut attempt = document.clone();
                *attempt.pointer_mut(&pointer)? = filler;
                serde_json::to_value(serde_json::from_value::<T>(attempt).ok()?).ok()
            });
            document = filled.unwrap_or(document);
        }
        match document.pointer(&pointer).unwrap() {
            Value::Object(map) => pointers.extend(map.keys().map(|key| format!("{pointer}/{key}"))),
            Value::Array(items) if !items.is_empty() => pointers.push(format!("{pointer}/0")),
            _ => {}
        }
    }
    document
}

/// Annotations, labels and reasons on Kubernetes objects.
fn kubernetes(names: &mut Names) {
    for annotation in [
        HOLD_ANNOTATION,
        PAUSE_ANNOTATION,
        ROTATE_ANNOTATION,
        ROTATION_ANNOTATION,
        WAIT_FOR_NODE_ANNOTATION,
    ] {
        names.add("annotation", annotation);
    }
    names.add("node-label", AGENT_LABEL);
    for reason in Verdict::ALL.into_iter().filter_map(Verdict::reason) {
        names.add("condition-reason", reason);
    }
    // Event reasons have no table: they are literals where the Events are built.
    let events = code("crates/detection/kube-io/src/writes/events.rs")
        + &code("crates/detection/kube-io/src/writes/events/notices.rs");
    for start in ["reason:\"", "warning(\"", "normal(\""] {
        for reason in between(&events, start, '"') {
            names.add("event-reason", reason);
        }
    }
}

/// A source file without its tests and without whitespace.
fn code(from_root: &str) -> String {
    let text = read(from_root);
    let code = text.split("#[cfg(test)]").next().unwrap();
    code.split_whitespace().collect()
}
