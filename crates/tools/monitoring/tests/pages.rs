//! Checks that the manual's links resolve, and that the tests and settings it names exist.

#![allow(clippy::panic, clippy::unwrap_used, reason = "test helpers may panic")]

mod common;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use common::{files, is_history, pages, read, root};

/// Names from other projects, and placeholders.
const FOREIGN_NAMES: [&str; 13] = [
    "--disable-eviction",
    "ExternalNodeLivenessDetection",
    "ImagePullBackOff",
    "SWIMLET_KEY",
    "apiserver_tls_handshake_errors_total",
    "kube-controller-manager-arg",
    "kubeadm-config",
    "kubelet-config",
    "kyverno-policies",
    "metricRelabelings",
    "musl-tools",
    "node_collector_liveness_source",
    "user_known_contact_k8s_api_server_activities",
];

/// A page's text without its code, and the pieces of code in it.
fn parts(page: &str) -> (String, Vec<&str>) {
    let (mut text, mut code) = (String::new(), Vec::new());
    let mut is_fenced = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        } else if is_fenced {
            code.push(line);
        } else {
            for (index, piece) in line.split('`').enumerate() {
                if index % 2 == 0 {
                    text.push_str(piece);
                } else {
                    code.push(piece);
                }
            }
            text.push('\n');
        }
    }
    (text, code)
}

/// Returns the text and target of each link in a text without code.
fn links(text: &str) -> Vec<(&str, &str)> {
    let ends = text.match_indices("](");
    let link = |(at, _): (usize, &str)| {
        let shown = text[..at].rsplit('[').next()?;
        Some((shown, text[at + 2..].split_once(')')?.0))
    };
    ends.filter_map(link).collect()
}

/// The anchors of a page: those of its headings, as GitHub makes them, and explicit ones.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let mut is_fenced = false;
    let mut anchors = BTreeSet::new();
    for line in page.lines() {
        is_fenced ^= line.trim_start().starts_with("```");
        let explicit = line.strip_prefix("<a id=\"").filter(|_| !is_fenced);
        let explicit = explicit.and_then(|rest| rest.strip_suffix("\"></a>"));
        anchors.extend(explicit.map(str::to_owned));
        let heading = line.trim_start_matches('#');
        if is_fenced || heading.len() == line.len() || !heading.starts_with(' ') {
            continue;
        }
        let kept = heading.trim().chars();
        let kept = kept.filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        let anchor = kept.collect::<String>().to_lowercase().replace(' ', "-");
        let before = seen.entry(anchor.clone()).or_default();
        anchors.insert(match *before {
            0 => anchor,
            times => format!("{anchor}-{times}"),
        });
        *before += 1;
    }
    anchors
}

/// Whether a file's text has a test of that name.
fn has_test(text: &str, test: &str) -> bool {
    text.contains(&format!("fn {test}(")) || text.contains(&format!("\"{test}\""))
}

/// Returns whether a word looks like a test name, which is a sentence in snake case.
fn is_sentence(word: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    word.matches('_').count() > 1 && word.chars().all(is_letter)
}

fn is_source(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "rs")
}

/// What is wrong with a link on a page, if anything is.
fn link_error(page: &str, shown: &str, link: &str) -> Option<String> {
    if link.contains("://") {
        return None;
    }
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => Path::new(page).to_path_buf(),
        path => Path::new(page).parent().unwrap().join(path),
    };
    if !root().join(&target).exists() {
        return Some(format!("{page}: {link} leads nowhere"));
    }
    if !anchor.is_empty() && !anchors(&read(&target)).contains(anchor) {
        return Some(format!("{page}: {link}: there is no such heading"));
    }
    (is_source(&target) && is_sentence(shown) && !has_test(&read(&target), shown))
        .then(|| format!("{page}: there is no test {shown} in {path}"))
}

/// Links must resolve, including those that cite a test as evidence.
#[test]
fn links_lead_somewhere() {
    let mut errors = Vec::new();
    let mut followed = 0;
    for (page, text) in pages() {
        let (text, _) = parts(&text);
        let links = links(&text);
        followed += links.len();
        errors.extend(
            links
                .iter()
                .filter_map(|(shown, to)| link_error(&page, shown, to)),
        );
    }
    assert!(errors.is_empty(), "{errors:#?}");
    assert!(followed > 100, "only {followed} links were found");
}

/// The index is also the site's table of contents. `.ci/site` adds the decision records itself.
#[test]
fn the_index_lists_every_page() {
    let index = read("docs/README.md");
    let pages = pages();
    let manual = pages
        .iter()
        .filter_map(|(page, _)| page.strip_prefix("docs/"));
    let missing: Vec<_> = manual
        .filter(|page| *page != "README.md" && !page.starts_with("adr/0"))
        .filter(|page| !index.contains(&format!("]({page})")))
        .collect();
    assert!(missing.is_empty(), "docs/README.md lacks {missing:?}");
}

/// Normalises a name, so that `mesh-bind`, `MESH_BIND` and `MeshBind` are equal.
fn normalise(name: &str) -> String {
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    letters.collect::<String>().to_lowercase()
}

fn is_part_of_a_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_".contains(c)
}

/// Whether a piece of code is one name of several words. Single words may mean anything.
fn is_name(code: &str) -> bool {
    let is_hump = |pair: &[u8]| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
    let inner = code.trim_matches(['-', '_']);
    code.chars().all(is_part_of_a_name)
        && (inner.contains(['-', '_']) || code.as_bytes().windows(2).any(is_hump))
}

/// Every name that a page shows must occur in the code or the manifests. This catches renamed settings, flags,
/// metrics, verdicts, reasons, alerts and objects.
#[test]
fn names_on_the_pages_are_names_in_the_code() {
    let mut known: BTreeSet<String> = FOREIGN_NAMES.map(normalise).into();
    for path in [files(Path::new("")), files(Path::new(".ci"))].concat() {
        let is_text = |ending| {
            path.extension()
                .is_some_and(|extension| extension == ending)
        };
        if ["rs", "yaml", "toml", "tpl", "go"].into_iter().any(is_text) || path.starts_with(".ci") {
            let text = read(&path);
            known.extend(text.split(|c| !is_part_of_a_name(c)).map(normalise));
        }
    }
    let mut unknown = Vec::new();
    for (page, text) in pages() {
        if is_history(&page) {
            continue;
        }
        let (_, code) = parts(&text);
        let names = code.into_iter().filter(|code| is_name(code));
        let is_known = |name: &&str| {
            let key = name.strip_prefix("SWIMLET_").unwrap_or(name);
            known.contains(&normalise(name)) || known.contains(&normalise(key))
        };
        unknown.extend(
            names
                .filter(|name| !is_known(name))
                .map(|name| format!("{page}: {name}")),
        );
    }
    assert!(unknown.is_empty(), "{unknown:#?}");
}

/// Helm 4 refuses to upgrade a field that kubectl has changed.
#[test]
fn no_command_changes_a_workload_or_the_settings_behind_helms_back() {
    let verbs = ["rollout undo", " scale ", " edit ", " patch ", " set "];
    let objects = [
        "swimlet-agent",
        "swimlet-aggregator",
        "swimlet-fencer",
        "configmap swimlet ",
    ];
    let mut found = Vec::new();
    for (page, text) in pages().into_iter().filter(|(page, _)| !is_history(page)) {
        let commands = parts(&text).1.into_iter();
        let changes = commands.filter(|command| {
            let names_object = objects.iter().any(|object| command.contains(object));
            command.contains("kubectl")
                && verbs.iter().any(|verb| command.contains(verb))
                && (names_object || command.contains("undo"))
        });
        found.extend(changes.map(|command| format!("{page}: {command}")));
    }
    assert!(found.is_empty(), "{found:#?}");
}
