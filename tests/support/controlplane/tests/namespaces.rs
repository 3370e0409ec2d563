//! Tests that the test cluster leaves the machine as it was. Needs root and the packages that `tests/setup` installs.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use swimlet_rig::{ControlPlane, NodeSpec, Options, eventually};
use temp_dir::TempDir;

/// Far more than anything here takes on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// Dropping a test cluster removes its processes, namespaces and files.
#[tokio::test]
async fn nothing_is_left_behind() {
    let before = machine_state();
    let control_plane = ControlPlane::start(Options::namespaces()).await.unwrap();
    let host = control_plane.add_node(&NodeSpec::new("a")).await.unwrap();
    let dns = async || Ok(Some(host.pid_of(&["/coredns"])?));
    let container = eventually(DEADLINE, "a container", dns).await.unwrap();
    let sleeper = host
        .spawn("sleeper", Command::new("sleep").arg("1000"))
        .unwrap();
    let folder = control_plane.folder().to_owned();
    let rig = folder.file_name().unwrap().to_str().unwrap();
    let traces = traces_of(rig);
    for expected in [
        format!("netns swimlet-{rig}-control-plane"),
        format!("netns swimlet-{rig}-a"),
        format!("files swimlet-{rig}-a"),
        format!("link sw{rig}"),
        format!("cgroup swimlet-{rig}-a"),
    ] {
        assert!(traces.contains(&expected), "{expected} not in {traces:?}");
    }
    drop(control_plane);
    assert!(!sleeper.is_running());
    assert!(!folder.exists());
    assert_eq!(traces_of(rig), Vec::<String>::new());
    let command_line = std::fs::read(format!("/proc/{container}/cmdline"));
    assert_eq!(command_line.unwrap_or_default(), b"");
    let after = machine_state();
    // A sysctl appears when its kernel module is loaded.
    for state in before.iter().filter(|state| !state.ends_with("None")) {
        assert!(after.contains(state), "{state} became one of {after:?}");
    }
}

/// The sysctls that a kubelet and kube-proxy would set, and the folders that they and containerd
/// would create.
fn machine_state() -> Vec<String> {
    let sysctls = [
        "vm/overcommit_memory",
        "kernel/panic",
        "kernel/panic_on_oops",
        "kernel/keys/root_maxkeys",
        "net/netfilter/nf_conntrack_max",
    ];
    let read = |name| {
        format!(
            "{name}: {:?}",
            std::fs::read_to_string(format!("/proc/sys/{name}")).ok()
        )
    };
    let folders = [
        "/var/lib/kubelet",
        "/var/log/pods",
        "/usr/libexec/kubernetes",
        "/opt/containerd",
        "/etc/cni/net.d",
    ];
    let exists = |name| format!("{name}: {}", Path::new(name).exists());
    sysctls
        .map(read)
        .into_iter()
        .chain(folders.map(exists))
        .collect()
}

/// What the rig named `rig` has on this machine outside its folder.
fn traces_of(rig: &str) -> Vec<String> {
    let mut traces = Vec::new();
    for (kind, folder, prefix) in [
        ("netns", "/run/netns", format!("swimlet-{rig}-")),
        ("files", "/etc/netns", format!("swimlet-{rig}-")),
        ("link", "/sys/class/net", format!("sw{rig}")),
    ] {
        for entry in std::fs::read_dir(folder).into_iter().flatten() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.starts_with(&prefix) {
                traces.push(format!("{kind} {name}"));
            }
        }
    }
    // It fails when another test's cgroup vanishes under it, and still prints the rest.
    let mut find = Command::new("find");
    find.args([
        "/sys/fs/cgroup",
        "-name",
        &format!("swimlet-{rig}-*"),
        "-prune",
        "-printf",
        "cgroup %f\\n",
    ]);
    let found = String::from_utf8(find.output().unwrap().stdout).unwrap();
    traces.extend(found.lines().map(String::from));
    traces
}

/// The variable that enables [`victim`]. Its value is the file in which that test reports its rig.
const VICTIM: &str = "SWIMLET_RIG_VICTIM";

/// Not a test: the process that [`a_killed_test_leaves_nothing`] runs and kills.
#[tokio::test]
async fn victim() {
    let Some(file) = std::env::var_os(VICTIM) else {
        return;
    };
    let control_plane = ControlPlane::start(Options::namespaces()).await.unwrap();
    let node = control_plane.add_node(&NodeSpec::new("a")).await.unwrap();
    let processes = [control_plane.host().running(), node.running()].concat();
    let mut pids: Vec<_> = processes.iter().map(|process| process.pid()).collect();
    let dns = async || Ok(Some(node.pid_of(&["/coredns"])?));
    pids.push(eventually(DEADLINE, "a container", dns).await.unwrap());
    let report = json!({ "folder": control_plane.folder(), "pids": pids });
    let unfinished = Path::new(&file).with_extension("new");
    std::fs::write(&unfinished, report.to_string()).unwrap();
    std::fs::rename(unfinished, file).unwrap();
    std::future::pending::<()>().await;
}

/// The processes of a killed test die with it, and the next test cluster removes its namespaces and files.
#[tokio::test]
async fn a_killed_test_leaves_nothing() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.child("victim");
    // It dies with this test's thread, should the test fail before it kills it.
    let mut victim = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "--"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "victim"])
        .env(VICTIM, &file)
        .spawn()
        .unwrap();
    let report = eventually(4 * DEADLINE, "the victim's rig", async || {
        Ok(Some(std::fs::read(&file)?))
    })
    .await;
    let report: serde_json::Value = serde_json::from_slice(&report.unwrap()).unwrap();
    let folder = Path::new(report["folder"].as_str().unwrap());
    let rig = folder.file_name().unwrap().to_str().unwrap();
    assert!(folder.exists());
    assert_ne!(traces_of(rig), Vec::<String>::new());
    victim.kill().unwrap();
    victim.wait().unwrap();

    let pids: Vec<_> = report["pids"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|pid| pid.as_u64())
        .collect();
    assert_eq!(
        pids.len(),
        8,
        "expected four control-plane processes, containerd, kubelet, kube-proxy and a container"
    );
    eventually(
        DEADLINE,
        "the victim's processes to die with it",
        async || {
            let alive = pids
                .iter()
                .any(|pid| Path::new(&format!("/proc/{pid}")).exists());
            Ok((!alive).then_some(()))
        },
    )
    .await
    .unwrap();

    // Every start removes leftover rigs. A start without namespaces is the quickest.
    drop(ControlPlane::start(Options::machine()).await.unwrap());
    assert!(!folder.exists());
    assert_eq!(traces_of(rig), Vec::<String>::new());
}
