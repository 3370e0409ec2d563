//! The commands of the README and the guides, as they are printed, from installing to uninstalling.
//!
//! `.ci/image` is replaced, because [`crate::image`] runs the real one, and `doctor` is repeated until no check fails.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::ensure;
use serde_json::json;
use swimlet_e2e::{MarkCounter, Release, SOON, Setup, World, kubectl_folder};
use swimlet_protocol::Role;
use swimlet_rig::{User, eventually, helm_binary, repository};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

const START: &str = "docs/start.md";
const ROLLOUT: &str = "docs/operate/rollout.md";
const UPGRADE: &str = "docs/operate/upgrade.md";
/// `doctor` exits with 1 if it only warns. A check may fail until the aggregators have elected a leader.
const PATIENT_DOCTOR: &str = "until kubectl swimlet doctor || [ $? = 1 ]; do sleep 2; done";

/// A cluster in which no CoreDNS pod runs, and a namespace without a label forbids the host network.
pub(crate) async fn cluster() -> World {
    let mut setup = Setup::new(4, 1);
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/baseline.yaml");
    let flag = format!("--admission-control-config-file={file}");
    setup.options.api_server_flags.push(flag);
    let world = World::without_swimlet(setup).await;
    let host_network = r#"--overrides={"spec":{"hostNetwork":true}}"#;
    let run = format!("run probe --image=x --dry-run=server {host_network}");
    let refusal = world.try_kubectl(&run).await.unwrap_err().to_string();
    assert!(refusal.contains("violates PodSecurity"), "{refusal}");

    let nowhere = json!({"spec": {"template": {"spec": {"nodeSelector": {"no": "node"}}}}});
    let patch = format!("-n kube-system patch daemonset coredns -p {nowhere}");
    world.kubectl(&patch).await;
    eventually(2 * SOON, "CoreDNS to stop", async || {
        let list = "-n kube-system get pods -l k8s-app=kube-dns -o name";
        Ok(world.kubectl(list).await.trim().is_empty().then_some(()))
    })
    .await
    .unwrap();
    world.load_image(&Release::current().archive).unwrap();
    world
}

/// The README's installation, enforcement, a drill, an upgrade and the uninstall.
pub(crate) async fn with_helm(world: World) -> World {
    let operator = Operator::new(&world, "helm").await;
    let [install] = blocks("README.md", "Install");
    let [same_in_the_guide, _, _] = blocks(START, "2. Install");
    let commands = |block: &str| {
        let commands = block.lines().filter_map(|line| line.split('#').next());
        Vec::from_iter(commands.map(str::trim_end)).join("\n")
    };
    assert!(commands(&install).contains(&commands(&same_in_the_guide)));
    operator.run(&install).await;
    operator.wait_mode("observe").await;
    // An agent that starts without the CA can wait 90 s for its kubelet to refresh the volume.
    for node in &world.nodes {
        let log = world.log(Role::Agent, node).await;
        let is_prompt = log.contains("obtained a new") && !log.contains("no CA yet");
        assert!(is_prompt, "{log}");
    }

    let [enforce, _] = blocks(ROLLOUT, "2. Enforce");
    operator.run(&enforce).await;
    operator.wait_mode("enforce").await;
    operator.drill().await;

    let [upgrade, _undo] = blocks(UPGRADE, "Upgrade");
    let (_, tag) = Release::current().image.rsplit_once(':').unwrap();
    operator.run(&upgrade.replace("NEW", tag)).await;
    operator.wait_mode("enforce").await;
    operator.uninstall(true).await;
    world
}

/// The same by the installation guide, without the drill and the upgrade.
pub(crate) async fn with_kustomize(world: World) -> World {
    let operator = Operator::new(&world, "kustomize").await;
    let [build] = blocks(START, "1. Build the image");
    let [_, install, wait] = blocks(START, "2. Install");
    let [check] = blocks(START, "3. Check the installation");
    operator.run(&[build, install, wait, check].concat()).await;
    operator.wait_mode("observe").await;

    let [_, enforce] = blocks(ROLLOUT, "2. Enforce");
    operator.run(&enforce).await;
    operator.wait_mode("enforce").await;
    operator.uninstall(false).await;
    world
}

/// The shell blocks in a page's section. Their number is fixed, so that a new one is not left out.
fn blocks<const COUNT: usize>(page: &str, heading: &str) -> [String; COUNT] {
    let text = fs::read_to_string(repository().join(page)).unwrap();
    let mut sections = text.split("\n## ");
    let section = sections.find(|section| section.lines().next() == Some(heading));
    let blocks = section.expect(heading).split("```sh\n").skip(1);
    let blocks = blocks.map(|rest| rest.split_once("```").unwrap().0.to_owned());
    Vec::from_iter(blocks).try_into().expect(heading)
}

/// A shell in a fresh clone, with kubectl and Helm but without the plugin.
struct Operator<'a> {
    world: &'a World,
    home: PathBuf,
    kubeconfig: PathBuf,
    marks: MarkCounter,
}

impl<'a> Operator<'a> {
    async fn new(world: &'a World, name: &str) -> Self {
        let (home, release) = (world.folder().join(name), Release::current());
        let link = |original: PathBuf, path: &str| {
            let path = home.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            symlink(original, path).unwrap();
        };
        link(kubectl_folder(world).join("kubectl"), "tools/kubectl");
        link(helm_binary().unwrap(), "tools/helm");
        link(repository().join("daemonset"), "clone/daemonset");
        // The nodes have the image already, and the binary is where the script would leave it.
        link("/usr/bin/true".into(), "clone/.ci/image");
        let built = format!("{}-unknown-linux-musl/release-lto", std::env::consts::ARCH);
        let built = format!("clone/target/{built}/swimlet");
        link(release.program.clone(), &built);
        let operator = Self {
            world,
            kubeconfig: world.kubeconfig(&User::Admin).await.unwrap(),
            marks: MarkCounter::start(world),
            home,
        };
        operator.set_spare_node("cordon").await;
        operator
    }

    /// The spare node is cordoned except in the drill, so that no aggregator moves there.
    async fn set_spare_node(&self, verb: &str) {
        let command = format!("{verb} {}", self.world.victim(0).name());
        self.world.kubectl(&command).await;
    }

    fn shell(&self, script: &str) -> Command {
        let (registry, _) = Release::current().image.rsplit_once('/').unwrap();
        let script = script.replace("REGISTRY", registry);
        let script = script.replace("kubectl swimlet doctor", PATIENT_DOCTOR);
        let folders = ["bin", "tools"].map(|folder| self.home.join(folder));
        let path = std::env::join_paths(folders.into_iter().chain(["/usr/bin".into()]));
        let mut bash = Command::new("timeout");
        bash.args(["5m", "bash", "-exc", &script]).env_clear();
        bash.env("PATH", path.unwrap()).env("HOME", &self.home);
        bash.env("KUBECONFIG", &self.kubeconfig);
        bash.current_dir(self.home.join("clone"));
        bash.stdin(Stdio::null()).kill_on_drop(true);
        bash
    }

    /// Returns the standard output. Every command must succeed.
    async fn run(&self, script: &str) -> String {
        let output = self.shell(script).output().await.unwrap();
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(output.status.success(), "{stderr}\n{stdout}");
        stdout.into_owned()
    }

    async fn wait_mode(&self, mode: &str) {
        self.world.wait_healthy().await;
        eventually(SOON, mode, async || {
            let output = self.shell("kubectl swimlet status").output().await?;
            let page = String::from_utf8(output.stdout)?;
            let words = Vec::from_iter(page.split_whitespace()).join(" ");
            ensure!(words.contains(&format!("Mode {mode}")), "{page}");
            Ok(Some(()))
        })
        .await
        .unwrap();
    }

    /// Cuts the power when the drill asks for it.
    async fn drill(&self) {
        let (world, node) = (self.world, self.world.victim(0));
        self.set_spare_node("uncordon").await;
        let [command] = blocks(START, "4. Run a drill");
        let mut drill = self.shell(&format!(
            "exec 2>&1\n{}",
            command.replace("NODE", node.name())
        ));
        let mut drill = drill.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(drill.stdout.take().unwrap()).lines();
        let mut page = Vec::new();
        while let Some(line) = lines.next_line().await.unwrap() {
            if line.starts_with("Cut the power of") {
                world.wait_fresh_lease(&node).await;
                world.cut_power(&node);
            }
            page.push(line);
        }
        let page = page.join("\n");
        assert!(drill.wait().await.unwrap().success(), "{page}");
        assert!(page.contains("swimlet marked the Node"), "{page}");
        self.set_spare_node("cordon").await;
        world.power_on_and_rejoin(&node).await;
    }

    /// The block's comments say which command is optional, and what Helm's users run instead.
    async fn uninstall(&self, has_helm: bool) {
        let [list_slow_leases, uninstall] = blocks(UPGRADE, "Uninstall");
        assert_eq!(self.run(&list_slow_leases).await, "");
        let lines = uninstall.lines();
        let lines = lines.filter(|line| !line.ends_with("# if you applied it"));
        let lines = lines.map(|line| match line.split_once("# or: ") {
            Some((_, for_helm)) if has_helm => for_helm,
            _ => line,
        });
        self.run(&Vec::from_iter(lines).join("\n")).await;

        let kinds = "api-resources --namespaced=false --verbs=list -o name";
        let kinds = self.world.kubectl(kinds).await;
        let kinds = Vec::from_iter(kinds.lines()).join(",");
        let objects = self.world.kubectl(&format!("get {kinds} -o name")).await;
        let left = Vec::from_iter(objects.lines().filter(|name| name.contains("swimlet")));
        assert_eq!(left, [""; 0]);
        let spare = self.world.victim(0);
        let drilled = has_helm.then_some((spare.name(), 1));
        self.marks.assert_at_most(self.world, drilled.as_slice());
    }
}
