use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swimlet_fencer::{AgentDevice, Credentials, Device, Problem, State};
use swimlet_fixtures::wait::Poll;

use crate::{PASSWORD, map};

/// Records its input, and answers as its parameters `prints` and `exits` say.
const SCRIPT: &str = r#"#!/bin/sh
echo "arguments: $#, HOME: $HOME" > "$0.log"
while read -r line; do
  echo "$line" >> "$0.log"
  echo "$line" >&2
  case $line in prints=*) echo "${line#*=}" ;; exits=*) code=${line#*=} ;; esac
  case $line in hangs=*) sleep 600 & echo $! > "$0.helper"; wait ;; esac
done
exit "$code"
"#;

fn agent(program: &Path, parameters: &[(&str, &str)]) -> Result<AgentDevice, Problem> {
    let secret = Credentials(map(&[("password", &format!("{PASSWORD}\n"))]));
    AgentDevice::new(
        "fence_test",
        &[program.to_owned()],
        &map(parameters),
        &secret,
    )
}

#[tokio::test]
async fn off_needs_both_the_exit_code_and_the_status_line() {
    // Not in the system's temporary folder, which may be mounted with `noexec`.
    let directory =
        PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("agent-{}", std::process::id()));
    let program = directory.join("fence_test");
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(&program, SCRIPT).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    for (exits, prints, state) in [
        ("2", "Status: OFF", Some(State::Off)),
        ("0", "Status: ON", Some(State::On)),
        ("0", "Status: OFF", Some(State::On)),
        ("2", "Failed: Unrecognised action", None),
        ("1", "Status: OFF", None),
        ("1", PASSWORD, None),
    ] {
        let agent = agent(&program, &[("exits", exits), ("prints", prints)]).unwrap();
        let read = agent.read().await;
        assert!(!format!("{read:?}").contains(PASSWORD));
        // The script's last error line is the password.
        let shown = |problem: &Problem| problem.message.ends_with(": password=***");
        assert!(read.as_ref().err().is_none_or(shown), "{read:?}");
        assert_eq!(read.ok(), state, "{exits} {prints}");
        assert_eq!(agent.switch(State::Off).await.is_ok(), exits == "0");
    }
    agent(&program, &[("exits", "0")])
        .unwrap()
        .switch(State::On)
        .await
        .unwrap();
    assert_eq!(
        std::fs::read_to_string(directory.join("fence_test.log")).unwrap(),
        format!("arguments: 0, HOME: \naction=on\nexits=0\npassword={PASSWORD}\n")
    );
    // In the same test, because a script cannot run while another thread forks with it open.
    a_timeout_kills_the_agents_helpers(&program).await;
    std::fs::remove_dir_all(directory).unwrap();
}

async fn a_timeout_kills_the_agents_helpers(program: &Path) {
    let agent = agent(program, &[("hangs", "1")]).unwrap();
    let pid = || std::fs::read_to_string(program.with_extension("helper")).unwrap_or_default();
    tokio::select! {
        result = agent.switch(State::Off) => panic!("the agent ended: {result:?}"),
        () = until("the helper starts", || pid().ends_with('\n')) => {}
    }
    // A zombie has no command line.
    let command_line = format!("/proc/{}/cmdline", pid().trim());
    until("the helper ends", || {
        std::fs::read(&command_line).unwrap_or_default().is_empty()
    })
    .await;
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let poll = Poll::every_ms(10, Duration::from_secs(30));
    poll.until(what, async || condition()).await;
}

#[test]
fn unlisted_programs_and_unsafe_parameters_are_rejected() {
    let program = Path::new("/nonexistent/fence_test");
    assert!(agent(program, &[("plug", "1")]).is_ok());
    assert!(agent(Path::new("/nonexistent/fence_other"), &[("plug", "1")]).is_err());
    for parameter in [
        ("action", "reboot"),
        (" action", "reboot"),
        ("missing-as-off", "1"),
        ("ipmitool_path", "x"),
        ("plug", "1\naction=reboot"),
        ("plug=1", ""),
        ("password", "in the policy"),
        ("Password", "in the policy"),
        ("runonfail", "id"),
        ("runonwarn", "id"),
        ("openrc", "x"),
        ("network-fencing", "1"),
        ("plug", "3,"),
        ("plug", "\"3,4\""),
    ] {
        assert!(agent(program, &[parameter]).is_err(), "{parameter:?}");
    }
}

fn accepts(program: &str, parameter: (&str, &str)) -> bool {
    let allowed = [Path::new("/nonexistent").join(program)];
    AgentDevice::new(
        program,
        &allowed,
        &map(&[parameter]),
        &Credentials::default(),
    )
    .is_ok()
}

#[test]
fn a_value_stays_one_argument_and_real_agents_get_the_parameters_they_need() {
    for (program, parameter, accepted) in [
        ("fence_ipmilan", ("ip", "10.0.9.1"), true),
        ("fence_ipmilan", ("username", "power user"), true),
        ("fence_ipmilan", ("cipher", "3 chassis power cycle"), false),
        ("fence_ipmilan", ("ip", "a\u{a0}b"), false),
        ("fence_virsh", ("plug", "vm;id"), false),
        ("fence_virsh", ("username", "-oProxyCommand=id"), false),
        ("fence_apc_snmp", ("plug", "Server 1"), true),
        ("fence_apc_snmp", ("ip", "-Lf/tmp/x"), false),
        ("fence_new", ("ip", "a b"), false),
        ("fence_new", ("plug", "db 1"), true),
        ("fence_vmware_rest", ("plug", "db 1 (old)"), true),
        ("fence_vmware_rest", ("api_path", "/rest"), true),
        ("fence_azure_arm", ("resourceGroup", "db"), true),
    ] {
        assert_eq!(
            accepts(program, parameter),
            accepted,
            "{program} {parameter:?}"
        );
    }
}

#[test]
fn an_agent_that_closes_a_path_instead_of_cutting_power_is_refused() {
    for program in ["fence_scsi", "fence_mpath", "fence_brocade", "fence_ifmib"] {
        assert!(!accepts(program, ("plug", "1")), "{program}");
    }
}

#[test]
fn a_secret_cannot_redirect_a_target_to_another_device() {
    let allowed = [PathBuf::from("/nonexistent/fence_test")];
    let secret = Credentials(map(&[("ipaddr", "b")]));
    let with = |parameter| AgentDevice::new("fence_test", &allowed, &map(&[parameter]), &secret);
    assert!(with(("plug", "1")).is_ok() && with(("ip", "a")).is_err());
}
