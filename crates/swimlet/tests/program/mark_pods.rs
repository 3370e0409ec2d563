//! `mark-pods` and `doctor` after an uninstall: the built binary and a fake API server.

use std::process::Command;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_fake_api::{Answer, FakeApi, Matcher, Options, StatusCode, Verb};
use swimlet_fixtures::leader::kubeconfig;
use temp_dir::TempDir;

/// A cluster without swimlet. Each Node has one Ready pod of the same name.
pub(crate) struct Cluster {
    pub(crate) server: FakeApi,
    folder: TempDir,
}

impl Cluster {
    pub(crate) async fn start(test: &str) -> Self {
        let server = FakeApi::start(Options::default()).await.unwrap();
        let folder = TempDir::with_prefix(test).unwrap();
        kubeconfig(folder.path(), &server);
        let cluster = Self { server, folder };
        for (name, status, reason) in [
            ("held", "Unknown", "KubeletUnresponsive"),
            ("in-tree", "Unknown", "NodeStatusUnknown"),
            ("marked", "Unknown", "NodeUnreachableFromPeers"),
            ("ready", "True", "KubeletReady"),
        ] {
            cluster.add(name, status, reason).await;
        }
        cluster
    }

    async fn add(&self, name: &str, status: &str, reason: &str) {
        let client = self.server.client().unwrap();
        let hold = (name == "held").to_string();
        let node = json!({
            "metadata": {"name": name, "annotations": {"swimlet.dev/hold": hold}},
            "status": {"conditions": [{"type": "Ready", "status": status, "reason": reason}]},
        });
        let (node, params) = (serde_json::from_value(node).unwrap(), PostParams::default());
        let nodes = Api::<Node>::all(client.clone());
        nodes.create(&params, &node).await.unwrap();
        let pod = json!({
            "metadata": {"name": name},
            "spec": {"nodeName": name, "containers": [{"name": "c", "image": "i"}]},
        });
        let pod = serde_json::from_value(pod).unwrap();
        let pods = Api::<Pod>::namespaced(client, "default");
        pods.create(&params, &pod).await.unwrap();
        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let (ready, params) = (Patch::Strategic(ready), PatchParams::default());
        pods.patch_status(name, &params, &ready).await.unwrap();
    }

    /// Returns the exit code and the output.
    pub(crate) fn run(&self, args: &str) -> (i32, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_swimlet"));
        command.env_clear().args(args.split(' '));
        let output = command
            .arg("--kubeconfig")
            .arg(self.folder.child("kubeconfig"))
            .output();
        let output = output.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let words: Vec<_> = text.split_whitespace().collect();
        (output.status.code().unwrap(), words.join(" "))
    }

    fn doctor(&self) -> Value {
        let found: Value = serde_json::from_str(&self.run("doctor -o json").1).unwrap();
        let mut checks = found["checks"].as_array().unwrap().iter();
        checks.find(|it| it["name"] == "pods").unwrap().clone()
    }

    /// Returns the pods that the command has patched.
    fn patched(&self) -> Vec<String> {
        let patches = Matcher::any().verb(Verb::Patch).user_agent("swimlet/");
        let requests = self.server.requests().into_iter();
        let applied = requests.filter(|it| patches.matches(it) && it.code == 200);
        applied.filter_map(|it| it.name).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_aggregator_only_the_pods_of_nodes_that_swimlet_marked_are_finished() {
    let cluster = Cluster::start("finishes").await;
    let check = cluster.doctor();
    assert_eq!(check["health"], "odd", "{check}");
    assert!(check["reason"].to_string().contains("held, marked"));
    assert_eq!(check["next"], "swimlet mark-pods -n swimlet-system");

    let (code, page) = cluster.run("mark-pods --dry-run held marked");
    assert!(page.contains("2 pods would be NotReady"), "{page}");
    assert_eq!((code, cluster.patched().len()), (0, 0));

    let (code, page) = cluster.run("mark-pods marked");
    assert!(page.contains("marked: 1 pod now NotReady"), "{page}");
    assert_eq!((code, cluster.patched()), (0, vec!["marked".to_owned()]));

    let (code, report) = cluster.run("mark-pods -o json");
    let report: Value = serde_json::from_str(&report).unwrap();
    let unconfirmed =
        "swimlet did not set its Unknown, and no leader confirms that it is unreachable";
    let nodes = json!([
        {"name": "held", "result": "done", "pods": 1, "reason": null},
        {"name": "in-tree", "result": "skipped", "pods": 0, "reason": unconfirmed},
    ]);
    assert_eq!((code, &report["nodes"]), (1, &nodes));

    for name in ["ready", "in-tree", "absent"] {
        let (code, page) = cluster.run(&format!("mark-pods {name}"));
        assert!(page.contains(&format!("skipped {name}:")), "{page}");
        assert_eq!(code, 1);
    }
    assert_eq!(cluster.patched(), ["marked", "held"]);
    assert_eq!(cluster.doctor()["health"], "fine");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_permission_is_named() {
    let cluster = Cluster::start("forbidden").await;
    for (verb, resource) in [(Verb::Patch, "pods"), (Verb::List, "nodes")] {
        let denied = Answer::status(StatusCode::FORBIDDEN, "Forbidden", "denied");
        let requests = Matcher::any().verb(verb).resource(resource);
        cluster.server.answer_all(requests, denied);
        let (code, page) = cluster.run("mark-pods marked");
        assert!(page.contains("patch on pods/status"), "{page}");
        assert_eq!(code, 1);
    }
}
