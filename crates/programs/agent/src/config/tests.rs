use std::collections::BTreeMap;

use clap::Command;
use swimlet_process::{SettingsFor, setting_arguments};
use temp_dir::TempDir;

use super::*;

const MINIMAL: &[&str] = &[
    "--cluster-id=prod",
    "--name=node-1",
    "--advertise=10.0.0.1,fd00::1",
    "--cert-file=tls.crt",
    "--key-file=tls.key",
    "--ca-file=ca.crt",
];

fn layers(role: SettingsFor, flags: &[&str], env: &[(&str, &str)]) -> (Layers, SettingErrors) {
    let args = std::iter::once("swimlet").chain(flags.iter().copied());
    let matches = Command::new("swimlet")
        .args(setting_arguments(role))
        .try_get_matches_from(args)
        .unwrap();
    let env: BTreeMap<_, _> = env.iter().copied().collect();
    let mut errors = SettingErrors::default();
    let lookup = |name: &str| env.get(name).map(|text| (*text).to_owned());
    let layers = Layers::collect(role, &matches, lookup, &mut errors);
    (layers, errors)
}

fn agent(flags: &[&str], env: &[(&str, &str)]) -> Result<AgentConfig, SettingErrors> {
    let (layers, errors) = layers(SettingsFor::Agent, flags, env);
    AgentConfig::parse(&layers, errors)
}

fn with(more: &[&'static str]) -> Vec<&'static str> {
    MINIMAL
        .iter()
        .copied()
        .chain(more.iter().copied())
        .collect()
}

fn file(name: &str, text: &str) -> (TempDir, String) {
    let folder = TempDir::new().unwrap();
    let path = folder.child(name);
    std::fs::write(&path, text).unwrap();
    let flag = format!("--config={}", path.display());
    (folder, flag)
}

#[test]
fn a_minimal_agent_gets_the_documented_defaults() {
    let config = agent(MINIMAL, &[]).unwrap();
    assert_eq!(
        config.member.identity.to_string(),
        "spiffe://prod/node/node-1"
    );
    let bind: Vec<_> = config.member.bind.iter().map(ToString::to_string).collect();
    assert_eq!(bind, ["10.0.0.1:10270", "[fd00::1]:10270"]);
    assert_eq!(config.member.advertise, config.member.bind);
    assert_eq!(config.member.admin_bind.port(), 10_272);
    assert_eq!(config.kubelet_port.get(), 10_250);
    assert_eq!(config.member.state_dir, None);
    assert_eq!(config.proof_token, None);
}

#[test]
fn the_admin_endpoint_is_where_the_kubelets_probes_go() {
    let flags = [
        "--cluster-id=prod",
        "--name=node-1",
        "--advertise=fd00::1",
        "--cert-file=a",
        "--key-file=b",
        "--ca-file=c",
    ];
    assert_eq!(
        agent(&flags, &[]).unwrap().member.admin_bind.to_string(),
        "[::]:10272"
    );
}

#[test]
fn ports_can_change_without_naming_addresses() {
    let ports = [
        ("SWIMLET_MESH_PORT", "7000"),
        ("SWIMLET_ADMIN_PORT", "7002"),
    ];
    let member = agent(MINIMAL, &ports).unwrap().member;
    let advertised: Vec<_> = member.advertise.iter().map(ToString::to_string).collect();
    assert_eq!(advertised, ["10.0.0.1:7000", "[fd00::1]:7000"]);
    assert_eq!(member.bind, member.advertise);
    assert_eq!(member.admin_bind.to_string(), "0.0.0.0:7002");

    let addresses = with(&["--mesh-bind=10.0.0.1:8000", "--admin-bind=10.0.0.1:8002"]);
    let member = agent(&addresses, &ports).unwrap().member;
    let used = (member.bind[0].port(), member.admin_bind.port());
    assert_eq!(used, (8000, 8002));

    let errors = agent(&with(&["--mesh-port=0", "--admin-port=65536"]), &[]).unwrap_err();
    assert_eq!(errors.count(), 2, "{errors}");
}

#[test]
fn flags_win_over_the_environment_and_that_over_the_file() {
    let (_folder, flag) = file(
        "order",
        "zone: from-file\nkubelet-port: 1\nlog-level: warn\nname: node-file\n",
    );
    let flags: Vec<&str> = with(&["--zone=from-flag"])
        .into_iter()
        .chain([flag.as_str()])
        .collect();
    let env = [("SWIMLET_ZONE", "from-env"), ("SWIMLET_KUBELET_PORT", "2")];
    let config = agent(&flags, &env).unwrap();
    assert_eq!(config.member.zone.as_str(), "from-flag");
    assert_eq!(config.kubelet_port.get(), 2);
    assert_eq!(config.member.identity.name.as_str(), "node-1");
    assert_eq!(config.member.log_level, "warn".parse().unwrap());
}

#[test]
fn all_errors_are_named_at_once_with_their_source() {
    let (_folder, flag) = file("errors", "zones: typo\nmode: enforce\n");
    let flags = [
        "--cluster-id=prod",
        "--name=Node_1",
        "--advertise=10.0.0.1,0.0.0.0",
        &flag,
    ];
    let errors = agent(&flags, &[("SWIMLET_KUBELET_PORT", "0")]).unwrap_err();
    let text = errors.to_string();
    for part in [
        "unknown key \"zones\"",
        // A setting of aggregators is none of an agent.
        "unknown key \"mode\"",
        "name = \"Node_1\" (from --name)",
        "0.0.0.0, which other members cannot connect to",
        "kubelet-port = \"0\" (from SWIMLET_KUBELET_PORT)",
        "either token-file (to enrol) or cert-file and key-file are required",
        "has 8 errors",
    ] {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

#[test]
fn a_certificate_comes_from_files_or_by_enrolment_and_not_half() {
    let parse = |more: &[&str]| agent(&[&MINIMAL[..3], more].concat(), &[]);
    let enrols = ["--token-file=t", "--ca-file=ca", "--state-dir=s"];
    let found = parse(&enrols).unwrap().certificate;
    assert!(matches!(found, AgentCertificate::Enrolled(_)));
    for (flags, error) in [
        (&enrols[..2], "state-dir is required"),
        (&["--cert-file=c"], "key-file is required"),
    ] {
        let text = parse(flags).unwrap_err().to_string();
        assert!(text.contains(error), "{error:?} is missing in:\n{text}");
    }
    let text = agent(&with(&["--token-file=t"]), &[]).unwrap_err();
    assert!(text.to_string().contains("are mutually exclusive"));
}

#[test]
fn a_file_that_is_no_mapping_or_not_there_is_an_error() {
    let (folder, flag) = file("list", "- zone\n");
    let flags: Vec<&str> = with(&[]).into_iter().chain([flag.as_str()]).collect();
    assert!(
        agent(&flags, &[])
            .unwrap_err()
            .to_string()
            .contains("is not a YAML mapping")
    );
    drop(folder);
    assert!(
        agent(&flags, &[])
            .unwrap_err()
            .to_string()
            .contains("cannot read file")
    );
}

#[test]
fn lists_may_be_lists_in_the_file() {
    let (_folder, flag) = file("lists", "seeds: ['a.example:10271', '[fd00::2]:10271']\n");
    let flags: Vec<&str> = with(&[]).into_iter().chain([flag.as_str()]).collect();
    let config = agent(&flags, &[]).unwrap();
    let seeds: Vec<_> = config
        .member
        .seeds
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(seeds, ["a.example:10271", "[fd00::2]:10271"]);
}

#[test]
fn seeds_need_a_host_and_a_port() {
    for bad in [
        "a",
        "a:",
        ":1",
        "a:0",
        "fd00::1:10271",
        "[a]:1",
        "a/b:1",
        "a:65536",
    ] {
        assert!(bad.parse::<Seed>().is_err(), "{bad}");
    }
}
