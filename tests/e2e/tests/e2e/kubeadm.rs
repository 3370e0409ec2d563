//! A kubeadm cluster goes through the README and both stages of docs/operate/relaxed.md, and back.

use std::ops::Range;
use std::process::Output;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use serde_json::{Value, json};
use swimlet_e2e::{NAMESPACE, Release, SOON, Setup, World, kubectl_folder};
use swimlet_rig::{NodeSpec, Options, User, eventually, helm_binary, repository};
use tokio::process::Command;
use tokio::time::{Instant, sleep_until};

use crate::proof;
use crate::slow_leases::all_marks;

const SLOW: &str = "Switch to slow Leases";
const OFF: &str = "Turn the Leases off";
const BACK_TO_SLOW: &str = "From Leases off to slow Leases";
const RESTORE: &str = "Restore the default Leases";
const FLAG: &str = "--node-monitor-grace-period=";
/// How soon the leader must know a new grace period.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(30);
/// Kubernetes' default.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(50);

/// Three nodes, one for each aggregator. The nodes that crash join later.
pub(crate) async fn cluster() -> World {
    let mut setup = Setup::new(3, 1);
    setup.options = Options::kubeadm();
    World::without_swimlet(setup).await
}

pub(crate) async fn both_stages_and_back(world: World) -> World {
    let mut run = Run {
        world,
        began: Instant::now(),
        crashes: Vec::new(),
        failures: Vec::new(),
    };
    run.install().await;
    run.slow_leases().await;
    run.leases_off().await;
    run.upgrade().await;
    run.back_to_slow_leases().await;
    run.restore_and_uninstall().await;
    run.finish()
}

struct Run {
    world: World,
    began: Instant,
    /// The nodes that lost power, and how long each was away.
    crashes: Vec<(String, Range<Timestamp>)>,
    /// Wrong output of swimlet. It fails the test only at the end, so that one long run finds all of it.
    failures: Vec<String>,
}

impl Run {
    async fn install(&mut self) {
        let (world, release) = (&self.world, Release::current());
        world.control_plane.load_image(&release.archive).unwrap();
        expect_refusal(world, SLOW, 1, "no aggregator responds").await;
        let namespace = release.prerequisite.as_ref().unwrap().display();
        let install = release.install.join(" ");
        let script = format!("kubectl apply -f '{namespace}' && helm {install}");
        run_script(world, &script).await;
        // Without a pause, so that `doctor` also runs while the aggregators start.
        let passes = eventually(2 * SOON, "doctor to pass", async || {
            let checks = doctor(world).await?;
            for name in ["aggregators", "leader", "agents"] {
                expect_check(&checks, name, "fine", &[])?;
            }
            Ok(Some(()))
        });
        let passes = passes.await;
        self.record("doctor straight after helm install", passes);
        expect_refusal(&self.world, SLOW, 1, "the mode is observe").await;

        self.world.helm_upgrade(&["--set=mode=enforce"]).await;
        let rollout = format!("kubectl -n {NAMESPACE} rollout status deploy/swimlet-aggregator");
        run_script(&self.world, &rollout).await;
        self.world.wait_healthy().await;
        self.expect_no_advice().await;
    }

    async fn slow_leases(&mut self) {
        expect_refusal(&self.world, SLOW, 2, "healthy nodes would flap").await;
        wait_requirements_met(&self.world).await;
        self.change_grace_period(SLOW, 1, Some(3)).await;
        self.expect_advice("default Leases", "now set nodeLeaseDurationSeconds: 200")
            .await;
        self.change_leases(SLOW, 2, 200).await;

        let specs = ["node-4", "node-5"].map(NodeSpec::new);
        let joined = self.world.control_plane.add_nodes(&specs).await.unwrap();
        self.world.nodes.extend(joined);
        self.world.wait_healthy().await;
        self.wait_leases(200).await;
        self.expect_advice("slow Leases", "no further step is needed")
            .await;
        proof::wait_all_passing(&self.world).await;
        self.crash().await;
    }

    async fn leases_off(&mut self) {
        wait_requirements_met(&self.world).await;
        self.change_grace_period(OFF, 1, Some(10)).await;
        self.expect_advice("slow Leases", "now set nodeLeaseDurationSeconds: 86400")
            .await;
        self.change_leases(OFF, 2, 86_400).await;
        self.expect_advice("Leases off", "first set nodeLeaseDurationSeconds: 200")
            .await;
    }

    /// The settings survive an upgrade, and `doctor` warns beforehand if they would not.
    async fn upgrade(&mut self) {
        let flap = "healthy nodes would flap";
        self.expect_warning_without("kubeadm-config", "node-monitor-grace-period", flap)
            .await;
        self.expect_warning_without("kubelet-config", "nodeLeaseDurationSeconds", "would")
            .await;
        self.expect_finding("kubeadm", "fine", &["an upgrade keeps"])
            .await;

        // Otherwise a kubelet's own file would keep the setting, even if the upgrade did not write it.
        let forget = "sed -i /nodeLeaseDurationSeconds/d /var/lib/kubelet/config.yaml";
        for (index, node) in self.world.nodes.iter().enumerate() {
            let upgrade = match index {
                0 => "kubeadm upgrade apply --yes $(kubeadm version -o short)",
                _ => "kubeadm upgrade node",
            };
            let script = format!("{forget} && {upgrade} && systemctl restart kubelet");
            let upgraded = Timestamp::now();
            node.shell(&script).unwrap();
            wait_kubelet_restarted(&self.world, node.name(), upgraded).await;
        }
        self.wait_leases(86_400).await;
        assert_eq!(
            grace_period_flag(&self.world).await.unwrap().as_deref(),
            Some("10m")
        );
        self.record("kubeadm upgrade", Ok(()));
        self.expect_advice("Leases off", "first set nodeLeaseDurationSeconds: 200")
            .await;
        self.world.wait_healthy().await;
        proof::wait_all_passing(&self.world).await;
        self.crash().await;
    }

    async fn back_to_slow_leases(&mut self) {
        self.change_leases(BACK_TO_SLOW, 1, 200).await;
        self.expect_advice("slow Leases", &format!("now set {FLAG}3m"))
            .await;
        self.change_grace_period(BACK_TO_SLOW, 2, Some(3)).await;
        self.expect_advice("slow Leases", "first set nodeLeaseDurationSeconds: 40")
            .await;
        proof::wait_all_passing(&self.world).await;
        self.crash().await;
    }

    async fn restore_and_uninstall(&mut self) {
        self.change_leases(RESTORE, 1, 40).await;
        self.expect_advice("default Leases", "remove --node-monitor-grace-period")
            .await;
        self.change_grace_period(RESTORE, 2, None).await;
        // The new controller manager first waits for its predecessor's Lease of 15 s.
        let would_have_marked = Instant::now() + DEFAULT_GRACE_PERIOD + SOON / 2;
        self.expect_no_advice().await;
        self.crash().await;
        self.world.assert_no_member_crashed().await;

        let uninstall = format!("helm uninstall swimlet --namespace {NAMESPACE}");
        let stderr = run_script(&self.world, &uninstall).await.stderr;
        let stderr = String::from_utf8_lossy(&stderr);
        // The Leases and the grace period are at their defaults again.
        let is_quiet = (!stderr.contains("only a reminder")).then_some(());
        self.record("helm uninstall", is_quiet.context(stderr.into_owned()));
        sleep_until(would_have_marked).await;
    }

    /// Every mark was of a node without power.
    fn finish(self) -> World {
        let mut marks = all_marks(&self.world);
        let mut own_marks = self.world.marks();
        for (node, away) in &self.crashes {
            let before = marks.len();
            marks.retain(|mark| mark.name != *node || !away.contains(&mark.received));
            assert!(marks.len() < before, "the audit log has no mark of {node}");
            own_marks.retain(|mark| mark.node != *node || !away.contains(&mark.at));
        }
        assert!(marks.is_empty(), "live nodes were marked: {marks:?}");
        assert!(
            own_marks.is_empty(),
            "live nodes were marked: {own_marks:?}"
        );
        assert!(self.failures.is_empty(), "{}", self.failures.join("\n"));
        self.world
    }

    /// Runs a step that sets the grace period to `minutes`, or removes the flag.
    async fn change_grace_period(&mut self, section: &str, step: usize, minutes: Option<u64>) {
        let world = &self.world;
        let wanted = minutes.map(|minutes| format!("{minutes}m"));
        let follows = async {
            let restarted = async || Ok((grace_period_flag(world).await? == wanted).then_some(()));
            eventually(3 * SOON, "the pod to have the flag", restarted).await?;
            let since = Instant::now();
            let period = minutes.map_or(DEFAULT_GRACE_PERIOD, Duration::from_mins);
            eventually(FOLLOWS_WITHIN, "the leader to follow", async || {
                let known = leaders_grace_period(world).await?;
                ensure!(known == period.as_secs_f64(), "it has {known}");
                eprintln!("kubeadm: the leader followed in {:.1?}", since.elapsed());
                Ok(Some(()))
            })
            .await
        };
        let script = guide_step(section, step);
        let (_, follows) = tokio::join!(run_script(world, &script), follows);
        assert_eq!(grace_period_flag(world).await.unwrap(), wanted);
        self.record(&format!("{section}, step {step}"), follows);
    }

    async fn change_leases(&mut self, section: &str, step: usize, seconds: u64) {
        run_script(&self.world, &guide_step(section, step)).await;
        self.wait_leases(seconds).await;
        let again = run_script(&self.world, &guide_step(section, step)).await;
        let plan = String::from_utf8_lossy(&again.stdout);
        assert!(!plan.contains("restart the kubelet"), "{plan}");
        self.record(&format!("{section}, step {step}"), Ok(()));
    }

    /// A new node's first Lease can take one renewal interval.
    async fn wait_leases(&self, seconds: u64) {
        let wanted = vec![seconds.to_string(); self.world.nodes.len()].join(" ");
        let output = "-o=jsonpath={.items[*].spec.leaseDurationSeconds}";
        let list = ["-n=kube-node-lease", "get", "leases", output];
        let all = eventually(2 * SOON, "the Leases' duration", async || {
            let found = self.world.try_kubectl(&list).await?;
            ensure!(found == wanted, "found {found}, expected {wanted}");
            Ok(Some(()))
        });
        all.await.unwrap();
    }

    /// The two workers without an aggregator take turns, because swimlet delays a node's third mark.
    async fn crash(&mut self) {
        let node = self.world.victim(self.crashes.len());
        self.world.wait_fresh_lease(&node).await;
        let began = Timestamp::now();
        self.world.cut_power(&node);
        self.world.wait_marked(node.name()).await;
        let took = Timestamp::now().duration_since(began).as_secs_f64();
        node.power_on().unwrap();
        self.world.wait_ready(node.name(), "True", None).await;
        let away = began..Timestamp::now();
        self.crashes.push((node.name().to_owned(), away));
        self.world.wait_healthy().await;
        self.record(&format!("a crash, marked after {took:.1} s"), Ok(()));
    }

    /// Renames `setting` in one of kubeadm's ConfigMaps while `doctor` runs.
    async fn expect_warning_without(&mut self, map: &str, setting: &str, consequence: &str) {
        let rename = |from: &str, to: &str| {
            format!(
                "kubectl -n kube-system get cm {map} -o json | sed s/{from}/{to}/ | kubectl replace -f -"
            )
        };
        run_script(&self.world, &rename(setting, "another-setting")).await;
        self.expect_finding("kubeadm", "odd", &["an upgrade would", map, consequence])
            .await;
        run_script(&self.world, &rename("another-setting", setting)).await;
    }

    async fn expect_advice(&mut self, stage: &str, next: &str) {
        self.expect_finding("regime", "fine", &[stage, next]).await;
    }

    /// A cluster of this size should keep the defaults.
    async fn expect_no_advice(&mut self) {
        let found = eventually(SOON, "doctor", async || {
            let checks = doctor(&self.world).await?;
            let is_quiet = |check: &Value| check["name"] == "regime" && check["next"].is_null();
            ensure!(checks.iter().any(is_quiet), "{}", json!(checks));
            expect_check(&checks, "regime", "fine", &["default Leases"]).map(Some)
        })
        .await;
        self.record("doctor gives no advice on Leases", found);
    }

    /// Waits until one check of `doctor` has this health and these phrases, and none has failed.
    async fn expect_finding(&mut self, name: &str, health: &str, phrases: &[&str]) {
        let found = eventually(SOON, "doctor", async || {
            let checks = doctor(&self.world).await?;
            expect_check(&checks, name, health, phrases)?;
            let failed = checks.iter().find(|check| check["health"] == "broken");
            ensure!(failed.is_none(), "{}", json!(failed));
            Ok(Some(()))
        })
        .await;
        self.record(&format!("doctor reports {phrases:?}"), found);
    }

    fn record(&mut self, what: &str, result: Result<()>) {
        eprintln!("kubeadm: {:>4} s  {what}", self.began.elapsed().as_secs());
        if let Err(error) = result {
            eprintln!("FAILED: {error:#}");
            self.failures.push(format!("{what}: {error:#}"));
        }
    }
}

/// The guide's command for one step, counted from 1. It runs in the cluster's folder, which gets its backups.
fn guide_step(section: &str, step: usize) -> String {
    let guide = std::fs::read_to_string(repository().join("docs/operate/relaxed.md")).unwrap();
    let mut sections = guide.split("\n## ");
    let text = sections.find(|text| text.starts_with(section));
    let block = text.expect(section).split("```sh\n").nth(step);
    let command = block.expect(section).split("```").next().unwrap().trim();
    format!("cd && echo yes | \"$OLDPWD\"/{command}")
}

/// Runs `script` in an operator's shell, which has kubectl with the plugin, Helm and ssh.
async fn shell(world: &World, script: &str) -> Result<Output> {
    let (cluster, programs, helm) = (&world.control_plane, kubectl_folder(world), helm_binary()?);
    let path = [programs, helm.with_file_name(""), "/usr/bin".into()];
    let mut bash = Command::new("timeout");
    bash.args(["5m", "bash", "-c", script]).env_clear();
    bash.env("PATH", std::env::join_paths(path)?)
        .env("KUBECONFIG", cluster.kubeconfig(&User::Admin).await?)
        .env("HOME", cluster.folder());
    Ok(bash.current_dir(repository()).output().await?)
}

async fn run_script(world: &World, script: &str) -> Output {
    world
        .control_plane
        .write_ssh(&kubectl_folder(world))
        .unwrap();
    let output = shell(world, script).await.unwrap();
    assert!(output.status.success(), "{script}\n{output:?}");
    output
}

async fn expect_refusal(world: &World, section: &str, step: usize, words: &str) {
    let programs = kubectl_folder(world);
    world.control_plane.write_ssh(&programs).unwrap();
    let output = shell(world, &guide_step(section, step)).await.unwrap();
    let is_explained = String::from_utf8_lossy(&output.stderr).contains(words);
    assert!(
        output.status.code() == Some(2) && is_explained,
        "{output:?}"
    );
}

async fn wait_requirements_met(world: &World) {
    let met = eventually(2 * SOON, "the guide's requirements", async || {
        let unmet = plugin(world, "doctor").await?["unmet_lease_requirements"].take();
        ensure!(unmet == json!([]), "{unmet}");
        Ok(Some(()))
    });
    met.await.unwrap();
}

async fn plugin(world: &World, command: &str) -> Result<Value> {
    let output = shell(world, &format!("kubectl swimlet {command} -o json")).await?;
    serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))
}

async fn doctor(world: &World) -> Result<Vec<Value>> {
    let checks = plugin(world, "doctor").await?["checks"].take();
    Ok(serde_json::from_value(checks)?)
}

fn expect_check(checks: &[Value], name: &str, health: &str, phrases: &[&str]) -> Result<()> {
    let check = checks.iter().find(|check| check["name"] == name);
    let check = check.with_context(|| format!("doctor has no check {name}"))?;
    let text = format!("{} {}", check["reason"], check["next"]);
    let has_phrases = phrases.iter().all(|phrase| text.contains(phrase));
    ensure!(check["health"] == health && has_phrases, "{check}");
    Ok(())
}

/// The grace period in the controller manager's pod.
async fn grace_period_flag(world: &World) -> Result<Option<String>> {
    let pods = Api::<Pod>::namespaced(world.client.clone(), "kube-system");
    let pod = pods.get("kube-controller-manager-node-1").await?;
    let containers = pod.spec.into_iter().flat_map(|spec| spec.containers);
    let mut words = containers.flat_map(|container| container.command.unwrap_or_default());
    Ok(words.find_map(|word| word.strip_prefix(FLAG).map(String::from)))
}

async fn leaders_grace_period(world: &World) -> Result<Value> {
    let overview = plugin(world, "status").await?;
    let aggregators = overview["aggregators"].as_array().into_iter().flatten();
    let mut statuses = aggregators.map(|aggregator| &aggregator["status"]);
    let leader = statuses.find(|status| status["leads"] == true);
    Ok(leader.context("no leader")?["regime"]["grace_s"].clone())
}

/// With Leases off, a kubelet renews its Lease only when it starts.
async fn wait_kubelet_restarted(world: &World, node: &str, since: Timestamp) {
    let leases = Api::<Lease>::namespaced(world.client.clone(), "kube-node-lease");
    let renewed = eventually(2 * SOON, "the kubelet to restart", async || {
        let renewed = leases
            .get(node)
            .await?
            .spec
            .and_then(|spec| spec.renew_time);
        Ok(renewed.filter(|time| time.0 > since))
    });
    renewed.await.unwrap();
}
