//! Checks without a cluster that the manifests match the chart, that they are valid for every supported
//! Kubernetes release, and that contradictory values are rejected.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

mod krew;
mod overlays;
mod values;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swimlet_packaging::{RELEASES, Schemas, kustomize, render, repository, template};

/// Each installation, the chart's values for the same, and the oldest release that takes it.
const INSTALLATIONS: [(&str, &str, &str); 13] = [
    ("daemonset", "{}", "1.33"),
    (
        "daemonset/overlays/enforce",
        r#"{"mode": "enforce"}"#,
        "1.33",
    ),
    (
        "daemonset/overlays/fencer",
        r#"{"fencer": {"enabled": true}}"#,
        "1.33",
    ),
    (
        "daemonset/overlays/node-deletion",
        r#"{"fencer": {"enabled": true, "deleteNodes": true}}"#,
        "1.33",
    ),
    (
        "daemonset/overlays/pod-network",
        r#"{"podNetwork": {"enabled": true}}"#,
        "1.33",
    ),
    (
        "daemonset/overlays/connection-cleaner",
        r#"{"connectionCleaner": {"enabled": true}}"#,
        "1.33",
    ),
    (
        "daemonset/overlays/no-endpoints",
        r#"{"markEndpoints": false}"#,
        "1.33",
    ),
    (
        "daemonset/overlays/no-restore",
        r#"{"restorePods": false}"#,
        "1.33",
    ),
    ("daemonset/overlays/small", r#"{"size": "small"}"#, "1.33"),
    ("daemonset/overlays/large", r#"{"size": "large"}"#, "1.33"),
    (
        "daemonset/overlays/control-plane",
        r#"{"aggregator": {"controlPlane": "required"}}"#,
        "1.33",
    ),
    (
        "daemonset/overlays/pod-certificates",
        r#"{"certificates": "pod-certificates"}"#,
        "1.35",
    ),
    (
        "daemonset/overlays/spiffe",
        r#"{"certificates": "spiffe"}"#,
        "1.33",
    ),
];

/// By kind, namespace and name.
type Objects = BTreeMap<String, Value>;

fn by_name(objects: Vec<Value>) -> Objects {
    let named = objects.into_iter().map(|mut object| {
        sort_named(&mut object["spec"]["template"]);
        let part = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let metadata = &object["metadata"];
        let name = [
            part(&object["kind"]),
            part(&metadata["namespace"]),
            part(&metadata["name"]),
        ];
        (name.join("/"), object)
    });
    named.collect()
}

/// In a pod, the order of named things (containers, variables, volumes) means nothing.
fn sort_named(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(sort_named);
            if items.iter().all(|item| item["name"].is_string()) {
                items.sort_by_key(|item| item["name"].to_string());
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(sort_named),
        _ => {}
    }
}

#[track_caller]
fn assert_same(what: &str, expected: &Objects, actual: &Objects) {
    assert!(
        expected.keys().eq(actual.keys()),
        "{what}: {:?} and {:?}",
        expected.keys(),
        actual.keys()
    );
    for (name, object) in expected {
        assert_eq!(object, &actual[name], "{what}: {name} differs");
    }
}

/// Helm and kustomize install the same objects. Helm creates the namespace itself.
#[test]
fn the_chart_and_kustomize_make_the_same_objects() {
    for (folder, values, _) in INSTALLATIONS {
        let mut by_kustomize = by_name(kustomize(folder).unwrap());
        assert!(by_kustomize.remove("Namespace//swimlet-system").is_some());
        // Helm installs the same files from crds/, outside the release.
        for crd in ["nodefences", "nodelivenesspolicies"] {
            let name = format!("CustomResourceDefinition//{crd}.swimlet.dev");
            assert!(by_kustomize.remove(&name).is_some());
        }
        let mut by_helm = by_name(template(values).unwrap());
        // Only the chart annotates pods with their settings.
        for object in by_helm.values_mut() {
            let Some(Value::Object(pod)) = object.pointer_mut("/spec/template/metadata") else {
                continue;
            };
            if let Some(Value::Object(annotations)) = pod.get_mut("annotations") {
                annotations.remove("swimlet.dev/settings");
                if annotations.is_empty() {
                    pod.remove("annotations");
                }
            }
        }
        assert_same(folder, &by_kustomize, &by_helm);
    }
}

/// Settings are read at startup, so `helm upgrade` replaces exactly the pods whose settings changed.
#[test]
fn a_mode_change_replaces_only_the_aggregators() {
    let pods = |values: &str, name: &str| {
        let objects = by_name(template(values).unwrap());
        objects[name]["spec"]["template"].clone()
    };
    let same = |name: &str, values: &str| pods("{}", name) == pods(values, name);
    let [agent, aggregator] = [
        "DaemonSet/swimlet-system/swimlet-agent",
        "Deployment/swimlet-system/swimlet-aggregator",
    ];
    let enforce = r#"{"mode": "enforce"}"#;
    assert!(same(agent, enforce) && !same(aggregator, enforce));
    let cluster = r#"{"clusterId": "other"}"#;
    assert!(!same(agent, cluster) && !same(aggregator, cluster));
}

#[test]
fn all_three_workloads_get_the_pod_network_port() {
    let objects = by_name(template(r#"{"podNetwork": {"enabled": true, "port": 7100}}"#).unwrap());
    let variable = |workload: &str, name: &str| {
        let (kind, workload) = workload.split_once('/').unwrap();
        let pod =
            &objects[&format!("{kind}/swimlet-system/swimlet-{workload}")]["spec"]["template"];
        let variables = pod["spec"]["containers"][0]["env"].as_array().unwrap();
        variables
            .iter()
            .find(|variable| variable["name"] == name)
            .unwrap()["value"]
            .clone()
    };
    let probe = "DaemonSet/network-probe";
    for workload in ["DaemonSet/agent", "Deployment/aggregator", probe] {
        assert_eq!(variable(workload, "SWIMLET_POD_NETWORK_PORT"), "7100");
    }
    let seeds = variable(probe, "SWIMLET_SEEDS");
    assert_eq!(seeds, "swimlet-mesh:7100");
}

/// A proxy in the pod would accept every TCP check.
#[test]
fn probes_opt_out_of_service_meshes_beside_the_users_metadata() {
    let own = json!({"a": "b"});
    let values = json!({"podNetwork": {"enabled": true, "podLabels": own, "podAnnotations": own}});
    let objects = by_name(template(&values.to_string()).unwrap());
    let probe = &objects["DaemonSet/swimlet-system/swimlet-network-probe"];
    let metadata = &probe["spec"]["template"]["metadata"];
    assert_eq!(metadata["labels"]["sidecar.istio.io/inject"], "false");
    assert_eq!(metadata["annotations"]["linkerd.io/inject"], "disabled");
    assert_eq!(metadata["annotations"]["a"], "b");
}

/// A null removes the chart's default, as `--reuse-values` from an older chart does.
#[test]
fn heartbeat_requests_default_to_always_and_a_change_replaces_only_the_aggregators() {
    let render = |value: Value| {
        let values = json!({"heartbeatRequests": value}).to_string();
        by_name(template(&values).unwrap())
    };
    let (default, never) = (by_name(template("{}").unwrap()), render(json!("never")));
    assert_same("without the value", &default, &render(Value::Null));
    let config = "ConfigMap/swimlet-system/swimlet";
    assert_eq!(default[config]["data"]["heartbeat-requests"], "always");
    assert_eq!(never[config]["data"]["heartbeat-requests"], "never");
    let changed = default.keys().filter(|name| default[*name] != never[*name]);
    let aggregator = "Deployment/swimlet-system/swimlet-aggregator";
    assert_eq!(changed.collect::<Vec<_>>(), [config, aggregator]);
}

#[test]
fn requests_through_nodes_are_on_by_default_and_a_change_replaces_only_the_aggregators() {
    let render =
        |value: Value| by_name(template(&json!({"nodeRequests": value}).to_string()).unwrap());
    let (default, off) = (by_name(template("{}").unwrap()), render(json!(false)));
    assert_same("without the value", &default, &render(Value::Null));
    let config = "ConfigMap/swimlet-system/swimlet";
    assert_eq!(default[config]["data"]["node-requests"], "true");
    assert_eq!(off[config]["data"]["node-requests"], "false");
    let changed = default.keys().filter(|name| default[*name] != off[*name]);
    let aggregator = "Deployment/swimlet-system/swimlet-aggregator";
    assert_eq!(changed.collect::<Vec<_>>(), [config, aggregator]);
}

#[test]
fn the_node_mark_delay_is_a_bounded_duration_and_replaces_only_the_aggregators() {
    let render = |value: Value| template(&json!({"nodeMarkDelay": value}).to_string()).map(by_name);
    let default = by_name(template("{}").unwrap());
    assert_same("without the value", &default, &render(Value::Null).unwrap());
    let at_once = render(json!("0s")).unwrap();
    assert_same("with the number 0", &at_once, &render(json!(0)).unwrap());
    let config = "ConfigMap/swimlet-system/swimlet";
    assert_eq!(default[config]["data"]["node-mark-delay"], "40s");
    assert_eq!(at_once[config]["data"]["node-mark-delay"], "0s");
    let changed = default
        .keys()
        .filter(|name| default[*name] != at_once[*name]);
    let aggregator = "Deployment/swimlet-system/swimlet-aggregator";
    assert_eq!(changed.collect::<Vec<_>>(), [config, aggregator]);
    for invalid in [json!(40), json!("40"), json!("301s"), json!("6m")] {
        let error = render(invalid).unwrap_err().to_string();
        assert!(error.contains("with a unit, from 0s to 5m"), "{error}");
    }
}

#[test]
fn endpoints_are_marked_by_default_and_turning_that_off_removes_the_permissions() {
    let render =
        |value: Value| by_name(template(&json!({"markEndpoints": value}).to_string()).unwrap());
    let (default, off) = (by_name(template("{}").unwrap()), render(json!(false)));
    assert_same("without the value", &default, &render(Value::Null));
    let config = "ConfigMap/swimlet-system/swimlet";
    assert_eq!(default[config]["data"]["mark-endpoints"], "true");
    assert_eq!(off[config]["data"]["mark-endpoints"], "false");
    let changed = default
        .keys()
        .filter(|name| default.get(*name) != off.get(*name));
    let expected = [
        "ClusterRole//swimlet-endpoints",
        "ClusterRoleBinding//swimlet-endpoints",
        config,
        "Deployment/swimlet-system/swimlet-aggregator",
    ];
    assert_eq!(changed.collect::<Vec<_>>(), expected);
}

#[test]
fn aggregators_read_services_and_slices_even_if_they_mark_no_endpoints() {
    let chart = template(r#"{"markEndpoints": false}"#);
    for objects in [chart, kustomize("daemonset/overlays/no-endpoints")] {
        let objects = objects.unwrap();
        let roles = objects.iter().filter(|it| it["kind"] == "ClusterRole");
        let rules = Vec::from_iter(roles.filter_map(|it| it["rules"].as_array()).flatten());
        let verbs = |resource: &str| {
            let names = |rule: &&&Value| {
                let resources = rule["resources"].as_array();
                resources.is_some_and(|all| all.contains(&json!(resource)))
            };
            Value::from_iter(rules.iter().filter(names).map(|it| it["verbs"].clone()))
        };
        assert_eq!(verbs("services"), json!([["list"]]));
        assert_eq!(verbs("endpointslices"), json!([["list"]]));
        assert_eq!(verbs("daemonsets"), json!([["get"]]));
        assert_eq!(verbs("replicasets"), json!([]));
        assert_eq!(verbs("replicationcontrollers"), json!([]));
    }
}

#[test]
fn pods_are_restored_by_default_and_turning_that_off_removes_the_permissions() {
    let render =
        |value: Value| by_name(template(&json!({"restorePods": value}).to_string()).unwrap());
    let (default, off) = (by_name(template("{}").unwrap()), render(json!(false)));
    assert_same("without the value", &default, &render(Value::Null));
    let (config, role) = (
        "ConfigMap/swimlet-system/swimlet",
        "ClusterRole//swimlet-restore",
    );
    assert_eq!(default[config]["data"]["restore-pods"], "true");
    assert_eq!(off[config]["data"]["restore-pods"], "false");
    assert!(off[role]["rules"].is_null());
    let changed = default.keys().filter(|name| default[*name] != off[*name]);
    let aggregator = "Deployment/swimlet-system/swimlet-aggregator";
    assert_eq!(changed.collect::<Vec<_>>(), [role, config, aggregator]);
}

#[test]
fn hung_hosts_are_marked_by_default_and_turning_that_off_replaces_only_the_aggregators() {
    let render =
        |value: Value| by_name(template(&json!({"markHungHosts": value}).to_string()).unwrap());
    let (default, off) = (by_name(template("{}").unwrap()), render(json!(false)));
    assert_same("without the value", &default, &render(Value::Null));
    let config = "ConfigMap/swimlet-system/swimlet";
    assert_eq!(default[config]["data"]["mark-hung-hosts"], "true");
    assert_eq!(off[config]["data"]["mark-hung-hosts"], "false");
    let changed = default.keys().filter(|name| default[*name] != off[*name]);
    let aggregator = "Deployment/swimlet-system/swimlet-aggregator";
    assert_eq!(changed.collect::<Vec<_>>(), [config, aggregator]);
}

#[test]
fn a_list_of_selectors_is_set_even_if_empty_and_replaces_only_the_aggregators() {
    let render = |list| template(&json!({"waitForNodeSelectors": list}).to_string()).map(by_name);
    let default = by_name(template("{}").unwrap());
    let config = "ConfigMap/swimlet-system/swimlet";
    let aggregator = "Deployment/swimlet-system/swimlet-aggregator";
    assert!(default[config]["data"]["wait-for-node-selectors"].is_null());
    for (list, text) in [
        (json!(["a=1,b", "c in (d)"]), "a=1,b; c in (d)"),
        (json!([]), ""),
    ] {
        let set = render(list).unwrap();
        assert_eq!(set[config]["data"]["wait-for-node-selectors"], text);
        let changed = default.keys().filter(|name| default[*name] != set[*name]);
        assert_eq!(changed.collect::<Vec<_>>(), [config, aggregator]);
    }
    assert!(render(json!("a=1")).is_err() && render(json!(["app: db"])).is_err());
}

#[test]
fn the_fencer_reads_only_the_listed_secrets() {
    for (secrets, expected) in [
        (json!(["a", "b"]), json!(["a", "b"])),
        (json!([]), json!(["swimlet-fencing"])),
    ] {
        let values = json!({"fencer": {"enabled": true, "secrets": secrets}});
        let objects = by_name(template(&values.to_string()).unwrap());
        let rules = &objects["Role/swimlet-system/swimlet-fencer-secrets"]["rules"];
        assert_eq!(rules[0]["resourceNames"], expected);
    }
}

/// Kubernetes rounds a share up. A budget that keeps two aggregators blocks a drain down to one node.
#[test]
fn the_disruption_budget_keeps_one_aggregator_unless_it_is_the_only_one() {
    for replicas in [1_u32, 2, 3, 4, 7] {
        let objects = by_name(template(&json!({ "aggregators": replicas }).to_string()).unwrap());
        let budget = &objects["PodDisruptionBudget/swimlet-system/swimlet-aggregator"]["spec"];
        let share = budget["maxUnavailable"].as_str().unwrap();
        let percent: u32 = share.trim_end_matches('%').parse().unwrap();
        let kept = replicas - (replicas * percent).div_ceil(100);
        assert_eq!(kept, u32::from(replicas > 1), "{share} of {replicas}");
    }
}

/// `kubectl drain` refuses to evict such a pod without `--delete-emptydir-data`.
#[test]
fn no_deployment_has_an_empty_dir_except_for_the_spiffe_sidecar() {
    for (path, values, _) in INSTALLATIONS {
        let objects = template(values).unwrap();
        let mut deployments = objects
            .iter()
            .filter(|object| object["kind"] == "Deployment");
        let has_one = deployments.any(|deployment| deployment.to_string().contains("emptyDir"));
        assert_eq!(has_one, path.ends_with("spiffe"), "{path}");
    }
}

#[test]
fn the_chart_and_kustomize_make_the_same_monitoring_objects() {
    let without = by_name(template("{}").unwrap());
    let mut with = by_name(template(r#"{"monitoring": true}"#).unwrap());
    with.retain(|name, _| !without.contains_key(name));
    let by_kustomize = by_name(kustomize("daemonset/monitoring").unwrap());
    assert_same("daemonset/monitoring", &by_kustomize, &with);
}

/// Flux's post-build substitution replaces `${NAME}` with nothing, and leaves `$NAME` alone.
#[test]
fn no_manifest_has_a_variable_that_flux_would_substitute() {
    let folders = INSTALLATIONS.map(|(folder, ..)| folder);
    for folder in folders.into_iter().chain(["daemonset/monitoring"]) {
        for object in kustomize(folder).unwrap() {
            let name = &object["metadata"]["name"];
            assert!(!object.to_string().contains("${"), "{folder}: {name}");
        }
    }
}

/// A Prometheus Operator may select only the objects that have its own label.
#[test]
fn monitoring_labels_reach_the_prometheus_operators_objects() {
    let values = r#"{"monitoring": true, "monitoringLabels": {"release": "kps"}}"#;
    let objects = template(values).unwrap();
    let mut labelled = objects
        .iter()
        .filter(|object| object["metadata"]["labels"]["release"] == "kps")
        .map(|object| object["kind"].as_str().unwrap())
        .collect::<Vec<_>>();
    labelled.sort_unstable();
    assert_eq!(
        labelled,
        [
            "PodMonitor",
            "PodMonitor",
            "PodMonitor",
            "PodMonitor",
            "PrometheusRule"
        ]
    );
}

#[test]
fn the_runbooks_address_reaches_every_alert_and_the_dashboard() {
    let with = |url: &str| template(&json!({"monitoring": true, "runbookUrl": url}).to_string());
    let text = json!(with("https://wiki.test/a?b=c&d").unwrap()).to_string();
    assert!(text.contains("https://wiki.test/a?b=c&d#swimletnodedown"));
    assert!(!text.contains("/blob/main/docs/operate/alerts.md"));
    for url in ["wiki.test", "https://wiki.test/#a", "https://wiki.test/{{"] {
        assert!(with(url).is_err(), "{url}");
    }
}

/// In another namespace nothing points to the usual one, and the chart does not own the namespace.
#[test]
fn the_chart_installs_into_any_namespace() {
    for argument in ["--namespace=elsewhere", "--set=namespace=elsewhere"] {
        let arguments = [argument, "--set=monitoring=true"];
        let objects = render(&repository().join("daemonset"), &arguments).unwrap();
        assert!(objects.iter().all(|object| object["kind"] != "Namespace"));
        let text = json!(objects).to_string();
        assert!(text.contains(r#""namespace":"elsewhere""#), "{text}");
        assert!(!text.contains("swimlet-system"), "{text}");
    }
}

/// The chart does not install into `default`. It makes its own namespace then.
#[test]
fn plain_helm_template_makes_a_whole_installation() {
    let plain = by_name(render(&repository().join("daemonset"), &[]).unwrap());
    let namespace = "Namespace//swimlet-system";
    let mut expected = by_name(template("{}").unwrap());
    let by_kustomize = by_name(kustomize("daemonset").unwrap());
    expected.insert(namespace.into(), by_kustomize[namespace].clone());
    assert_same("helm template", &expected, &plain);
}

/// A misspelt value that Helm ignored would leave the cluster with the default.
#[test]
fn invalid_values_are_rejected_with_advice() {
    for (values, words) in [
        (r#"{"mod": "enforce"}"#, "mod"),
        (r#"{"mode": "write"}"#, "mode"),
        (r#"{"clusterId": "Prod 1"}"#, "clusterId"),
        (
            r#"{"podNetwork": {"enabled": true}, "certificates": "spiffe"}"#,
            "built-in CA",
        ),
        (r#"{"fencer": {"secrets": ["swimlet-ca"]}}"#, "secrets"),
        (r#"{"fencer": {"agents": ["fence_ipmilan"]}}"#, "agents"),
        (r#"{"aggregators": -1}"#, "aggregators"),
        (r#"{"livenessSource": "kubelet"}"#, "livenessSource"),
        (r#"{"controllerMetrics": ["a:10257"]}"#, "controllerMetrics"),
        (
            r#"{"mode": "enforce", "aggregators": 0}"#,
            "set aggregators to 3, or mode to observe",
        ),
        (r#"{"namespace": "default"}"#, "set namespace to"),
        (r#"{"agent": {"toleration": []}}"#, "toleration"),
        (r#"{"agent": {"maxUnavailable": 0}}"#, "maxUnavailable"),
        (r#"{"agent": {"ports": {"mesh": 80}}}"#, "mesh"),
        (r#"{"agent": {"ports": {"mesh": 10271}}}"#, "both 10271"),
        (
            r#"{"aggregator": {"ports": {"admin": 10272}}}"#,
            "both 10272",
        ),
        (r#"{"aggregator": {"controlPlane": "yes"}}"#, "controlPlane"),
        (
            r#"{"agent": {"tolerations": [{"key": "swimlet.dev/heartbeat"}]}}"#,
            "swimlet.dev/heartbeat, which the chart manages",
        ),
        (
            r#"{"agent": {"podLabels": {"app.kubernetes.io/name": "x"}}}"#,
            r#"needs it to be "swimlet""#,
        ),
        (
            r#"{"aggregator": {"nodeSelector": {"kubernetes.io/os": "windows"}}}"#,
            r#"needs it to be "linux""#,
        ),
        (
            r#"{"aggregator": {"extraEnv": [{"name": "SWIMLET_MODE", "value": "enforce"}]}}"#,
            "use the value mode",
        ),
    ] {
        let error = template(values).expect_err(values).to_string();
        assert!(error.contains(words), "{values}: {error}");
    }
}

/// A Kubernetes release drops a field that it does not know, or rejects the object.
#[test]
fn every_supported_release_knows_every_field() {
    let mut checked = 0;
    for (folder, _, oldest) in INSTALLATIONS {
        let objects = kustomize(folder).unwrap();
        for (release, _) in RELEASES
            .into_iter()
            .filter(|(release, _)| *release >= oldest)
        {
            let schemas = Schemas::of(release).unwrap();
            for object in objects.iter().filter(|object| is_built_in(object)) {
                let faults = schemas.faults(object);
                assert!(faults.is_empty(), "{folder} on {release}: {faults:#?}");
                checked += 1;
            }
        }
    }
    assert!(checked > 500, "only {checked} objects were checked");
}

/// The check above can fail, and the schemas are those of their releases.
#[test]
fn the_schema_check_finds_invalid_fields() {
    let object = |spec: Value| json!({ "apiVersion": "v1", "kind": "Service", "spec": spec });
    let schemas = Schemas::of("1.33").unwrap();
    for (spec, fault) in [
        (json!({ "clusterIp": "None" }), "no field clusterIp"),
        (json!({ "ports": [{ "name": "a" }] }), "\"port\" is missing"),
        (
            json!({ "ports": [{ "port": "1" }] }),
            "is not of type \"integer\"",
        ),
    ] {
        let faults = schemas.faults(&object(spec)).join("\n");
        assert!(faults.contains(fault), "{faults}");
    }
    let objects = kustomize("daemonset/overlays/pod-certificates").unwrap();
    let faults: Vec<_> = objects
        .iter()
        .flat_map(|object| schemas.faults(object))
        .collect();
    assert!(
        faults.join("\n").contains("no field podCertificate"),
        "{faults:?}"
    );
}

/// OpenShift starts no pod with a fixed user ID unless its ServiceAccount may.
#[test]
fn the_openshift_command_names_the_service_account_of_every_pod() {
    let guide = std::fs::read_to_string(repository().join("docs/start.md")).unwrap();
    let command = guide
        .lines()
        .find(|line| line.contains("add-scc-to-user"))
        .unwrap();
    let values = r#"{"fencer": {"enabled": true}, "podNetwork": {"enabled": true}, "connectionCleaner": {"enabled": true}}"#;
    let objects = template(values).unwrap();
    let pods = objects
        .iter()
        .map(|object| &object["spec"]["template"]["spec"]);
    let accounts = Vec::from_iter(pods.filter_map(|pod| pod["serviceAccountName"].as_str()));
    assert_eq!(command.matches(" -z ").count(), accounts.len(), "{command}");
    for name in accounts {
        assert!(command.contains(&format!(" -z {name} ")), "{name}");
    }
}

/// OpenShift's admission asks for `create` on the subresource, even for a patch.
#[test]
fn aggregators_may_patch_slices_on_openshift_but_create_none() {
    for objects in [template("{}"), kustomize("daemonset")] {
        let objects = by_name(objects.unwrap());
        let rules = objects["ClusterRole//swimlet-endpoints"]["rules"].as_array();
        let creates = |rule: &&Value| rule["verbs"].to_string().contains("create");
        let expected = json!({ "apiGroups": ["discovery.k8s.io"], "verbs": ["create"],
            "resources": ["endpointslices/restricted"] });
        assert_eq!(
            Vec::from_iter(rules.unwrap().iter().filter(creates)),
            [&expected]
        );
    }
}

#[test]
fn the_manifests_and_the_chart_have_the_crates_version() {
    let chart = std::fs::read_to_string(repository().join("daemonset/Chart.yaml")).unwrap();
    let chart: Value = serde_saphyr::from_str(&chart).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(
        (&chart["version"], &chart["appVersion"]),
        (&json!(version), &json!(version))
    );
    let image = json!(format!("swimlet:{version}"));
    let objects = kustomize("daemonset").unwrap();
    let pods = objects
        .iter()
        .map(|object| &object["spec"]["template"]["spec"]);
    let images = pods.filter_map(|pod| pod["containers"][0].get("image"));
    assert_eq!(images.collect::<Vec<_>>(), [&image, &image]);
}

fn is_built_in(object: &Value) -> bool {
    // A CRD's schema is recursive. The end-to-end tests install the CRDs on a real API server.
    object["apiVersion"] != "spire.spiffe.io/v1alpha1"
        && object["kind"] != "CustomResourceDefinition"
}
