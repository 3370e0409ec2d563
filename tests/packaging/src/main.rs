//! Regenerates the files under `schemas/`: `cargo run -p swimlet-packaging`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use swimlet_packaging::{RELEASES, kustomize, reduce};

fn main() -> Result<()> {
    let mut objects = kustomize("daemonset/overlays/fencer")?;
    objects.retain(|object| object["kind"] != "CustomResourceDefinition");
    let mut before = BTreeMap::new();
    for (release, patch) in RELEASES {
        let path = sources(patch)?.join("api/openapi-spec/swagger.json");
        let swagger = fs::read_to_string(&path);
        let swagger = swagger.with_context(|| format!("cannot read {}", path.display()))?;
        let mut changed = reduce(&serde_json::from_str(&swagger)?, &objects)?;
        changed.retain(|name, definition| before.get(name) != Some(definition));
        let file = format!("schemas/{release}.json");
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        fs::write(file, a_line_each(&changed)?)?;
        before.extend(changed);
    }
    Ok(())
}

/// The sources of a Kubernetes release, from the Go module cache.
fn sources(patch: &str) -> Result<PathBuf> {
    let module = format!("k8s.io/kubernetes@v{patch}");
    let output = Command::new("go")
        .args(["mod", "download", "-json", &module])
        // Run outside any Go module, so that no `go.mod` affects the result.
        .current_dir(std::env::temp_dir())
        .output()
        .context("cannot run go")?;
    let answer: Value = serde_json::from_slice(&output.stdout)?;
    match answer["Dir"].as_str() {
        Some(folder) => Ok(PathBuf::from(folder)),
        None => bail!("cannot download {module}: {}", answer["Error"]),
    }
}

/// Writes one definition per line, which keeps diffs readable.
fn a_line_each(definitions: &BTreeMap<String, Value>) -> Result<String> {
    let mut text = String::from("{\n");
    for (index, (name, definition)) in definitions.iter().enumerate() {
        let comma = if index == 0 { "" } else { ",\n" };
        write!(text, "{comma}\"{name}\": {definition}")?;
    }
    Ok(text + "\n}\n")
}
