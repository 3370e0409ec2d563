//! The test cluster from the command line, for `tests/run`, `.ci/run` and `just playground`.

use std::io::BufRead;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::Parser;
use swimlet_e2e::{Mode, Release, Setup, World, chaos, kubectl_folder};
use swimlet_rig::{Component, User};

const USAGE: &str = "usage: cluster COMMAND
  playground enforce|observe   start a cluster with swimlet, and read faults from the input
  chaos [--help] [OPTIONS]     inject random faults into a cluster, and check the history
  prepare                      build Kubernetes, Helm, CoreDNS, the test workloads and swimlet's image
  former                       build the last release, or SWIMLET_FORMER_COMMIT, and print the binary's path
  clean                        remove what killed tests left on the machine";

const HELP: &str = "Commands, each followed by a node's name:
  kill       cut its power          revive   switch it on again
  shutdown   shut it down cleanly   reboot   shut it down and boot it
  unplug     pull its cable         plug     put the cable back
End the input (Ctrl-D) to remove the cluster.";

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["playground", "enforce"] => playground(Mode::Enforce).await?,
        ["playground", "observe"] => playground(Mode::Observe).await?,
        ["chaos", ..] => return inject_faults(&arguments).await,
        ["prepare"] => {
            Component::Etcd.command()?;
            Component::ApiServer.command()?;
            swimlet_rig::coredns_binary()?;
            swimlet_rig::apps_binary()?;
            swimlet_rig::controller_binary()?;
            swimlet_rig::csi_binary()?;
            swimlet_rig::helm_binary()?;
            Release::current();
        }
        ["former"] => println!("{}", Release::former()?.program.display()),
        ["clean"] => swimlet_rig::remove_abandoned(),
        _ => {
            eprintln!("{USAGE}");
            return Ok(ExitCode::from(64));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn inject_faults(arguments: &[String]) -> Result<ExitCode> {
    let options = match chaos::Options::try_parse_from(arguments) {
        Ok(options) => options,
        Err(message) => {
            message.print()?;
            return Ok(ExitCode::from(if message.use_stderr() { 64 } else { 0 }));
        }
    };
    println!("Starting five nodes and installing swimlet: {options:?}");
    let report = chaos::run(options).await;
    println!("\n{report}");
    Ok(ExitCode::from(u8::from(!report.passed())))
}

async fn playground(mode: Mode) -> Result<()> {
    println!("Starting six nodes, three of them with the control plane, and installing swimlet.");
    let world = World::start(Setup::new(6, 3), mode).await;
    world.deploy_web_servers(&world.nodes).await;
    let kubeconfig = world.control_plane.kubeconfig(&User::Admin).await?;
    println!(
        "In another terminal:\n\n  export KUBECONFIG={} PATH={}:$PATH\n  kubectl swimlet status\n\n\
         The Service web has a pod on each node, node-1 to node-6.\n{HELP}",
        kubeconfig.display(),
        kubectl_folder(&world).display(),
    );
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        match obey(&world, &line).await {
            Ok(()) => println!("{line}: done"),
            Err(error) => println!("{error:#}"),
        }
    }
    Ok(())
}

async fn obey(world: &World, line: &str) -> Result<()> {
    let [command, name] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        bail!(HELP);
    };
    let node = world.nodes.iter().find(|node| node.name() == name);
    let node = node.with_context(|| format!("there is no node {name}"))?;
    match command {
        "kill" => node.cut_power(),
        "revive" => node.power_on(),
        "shutdown" => node.shut_down().await,
        "reboot" => node.reboot().await,
        "unplug" => node.link_down(),
        "plug" => node.link_up(),
        _ => bail!(HELP),
    }
}
