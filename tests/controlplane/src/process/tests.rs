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

/// Guards the way from a start error to its cause.
#[test]
fn a_missing_tool_names_its_package() {
    let error = run(&mut Command::new("swimlet-no-such-tool"), "no-such-package").unwrap_err();
    assert_eq!(
        error.to_string(),
        "swimlet-no-such-tool is missing: install the package no-such-package"
    );
}
