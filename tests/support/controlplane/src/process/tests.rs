use super::*;

/// Guards the sweep: another process that got the pid is not the noted one.
#[test]
fn a_reused_pid_is_another_process() {
    let id = ProcessId::of(std::process::id()).unwrap();
    assert!(id.is_alive());
    let earlier = ProcessId {
        start_ticks: id.start_ticks - 1,
        ..id
    };
    assert!(!earlier.is_alive());
}

/// Guards the sweep after Ctrl-C: the killed test is a zombie until init gets to it.
#[test]
fn a_zombie_is_not_alive() {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", "read line"]).stdin(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let id = ProcessId::of(child.id()).unwrap();
    child.kill().unwrap();
    let ended = rustix::process::WaitIdOptions::EXITED | rustix::process::WaitIdOptions::NOWAIT;
    rustix::process::waitid(rustix::process::WaitId::Pid(Pid::from_child(&child)), ended).unwrap();
    assert!(!id.is_alive());
    child.wait().unwrap();
}
