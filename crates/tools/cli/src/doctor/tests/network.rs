//! Kubelet ports, receive buffers, and checks that have nothing to examine.

use super::*;

#[test]
fn no_check_passes_on_an_empty_set() {
    let found = findings(|facts| {
        facts.nodes = Some(Vec::new());
        facts.verdicts = Some(v1::Verdicts::default());
        let status = status(facts, 0);
        status.nodes = v1::Nodes::default();
        status.mesh = v1::Mesh::default();
    });
    let names: Vec<_> = found.iter().map(|(name, ..)| *name).collect();
    for name in [
        "clocks",
        "agents",
        "same nodes",
        "kubelet ports",
        "nodes",
        "holds",
    ] {
        assert!(names.contains(&name), "{name} passed: {found:#?}");
    }
    assert_only_finding("kubelet ports", Health::Unknown, &["no kubelet"], |facts| {
        status(facts, 0).mesh.kubelets = v1::Kubelets::default();
    });
    let found = findings(|facts| {
        facts.discovery.aggregators.clear();
        facts.agents = Some((0, 0));
    });
    assert!(
        found.iter().any(|(name, ..)| *name == "agents"),
        "{found:#?}"
    );
}

#[test]
fn nodes_that_cannot_be_checked_are_named() {
    let reaching = |reached| v1::Kubelets {
        nodes: 6,
        reached,
        ..v1::Kubelets::default()
    };
    let on_one_of_their_addresses = findings(|facts| {
        status(facts, 0).mesh.ports = 24;
        status(facts, 0).mesh.kubelets = reaching(6);
    });
    assert_eq!(on_one_of_their_addresses, []);
    assert_only_finding(
        "kubelet ports",
        Health::Warning,
        &["5 of 6", "node-4"],
        |facts| {
            status(facts, 0).mesh.kubelets = v1::Kubelets {
                unreached_names: vec!["node-4".to_owned()],
                ..reaching(5)
            };
        },
    );
    assert_only_finding(
        "kubelet ports",
        Health::Warning,
        &["ExternalIP", "node-4"],
        |facts| {
            status(facts, 0).mesh.kubelets = v1::Kubelets {
                nodes: 100,
                without_address: 1,
                without_address_names: vec!["node-4".to_owned()],
                ..reaching(99)
            };
        },
    );
}

#[test]
fn a_receive_buffer_is_reported_if_it_is_small_for_the_cluster() {
    let cluster = |nodes, follower_bytes| {
        move |facts: &mut Facts| {
            status(facts, 0).nodes.monitored = nodes;
            status(facts, 0).mesh.receive_buffer_bytes = 4 << 20;
            status(facts, 2).mesh.receive_buffer_bytes = follower_bytes;
        }
    };
    assert_eq!(findings(cluster(277, 212_992)), []);
    assert_eq!(findings(cluster(20_000, 4 << 20)), []);
    let words = ["208 KiB", "hosts: node-3"];
    assert_only_finding(
        "receive buffers",
        Health::Warning,
        &words,
        cluster(278, 212_992),
    );
}

#[test]
fn a_blocked_mesh_is_reported_with_its_ports() {
    let node = |verdict: &'static str, heard_ms_ago, ready| {
        move |facts: &mut Facts| {
            facts.nodes.as_mut().unwrap()[3].ready = ready;
            let standing = &mut facts.verdicts.as_mut().unwrap().nodes[3];
            standing.name = "node-4".to_owned();
            standing.verdict = verdict.to_owned();
            standing.heard_ms_ago = Some(heard_ms_ago);
        }
    };
    assert_eq!(findings(node("Alive", 12_000, true)), []);
    for (verdict, ms) in [
        ("MeshCutOff", 9_000),
        ("Unverifiable", 9_000),
        ("Alive", 60_000),
    ] {
        let words = ["1 node Ready", "node-4", "UDP 10270 and 10271"];
        assert_only_finding("agents", Health::Warning, &words, node(verdict, ms, true));
        assert_only_finding(
            "nodes",
            Health::Warning,
            &["not Ready: node-4"],
            node(verdict, ms, false),
        );
    }
}

#[test]
fn the_port_of_a_node_that_is_down_needs_no_fix() {
    let found = findings(|facts| {
        facts.nodes.as_mut().unwrap()[3].unknown = true;
        status(facts, 0).mesh.kubelets = v1::Kubelets {
            nodes: 6,
            reached: 5,
            unreached_names: vec!["node-4".to_owned()],
            ..v1::Kubelets::default()
        };
    });
    assert_eq!(
        Vec::from_iter(found.iter().map(|(name, ..)| *name)),
        ["nodes"]
    );
}

/// As with Vagrant, where every machine's first interface has the same NAT address.
#[tokio::test]
async fn a_shared_address_is_named_in_place_of_the_firewall() {
    let node = |name: &str, address: &str, ready: &str, kind: &str| {
        serde_json::json!({
            "metadata": { "name": name, "labels": { "type": kind } },
            "status": { "conditions": [{ "type": "Ready", "status": ready }],
                "addresses": [{ "type": "InternalIP", "address": address }] },
        })
    };
    let cluster = server::listing(vec![
        node("a", "10.0.2.15", "True", ""),
        node("b", "10.0.2.15", "True", ""),
        node("c", "10.0.0.3", "True", ""),
        node("replaced", "10.0.0.3", "False", ""),
        node("virtual", "10.0.0.3", "True", "virtual-kubelet"),
    ]);
    let mut facts = healthy();
    facts.nodes = nodes::list(&cluster).await.ok();
    status(&mut facts, 0).nodes.without_agent = 1;
    status(&mut facts, 0).nodes.without_agent_names = vec!["b".to_owned()];
    let checks = checks::all(&facts);
    let named = |name| checks.iter().find(|check| check.name == name).cloned();
    let words = [
        "2 Nodes share one InternalIP, 10.0.2.15, so",
        ": a, b",
        "--node-ip",
    ];
    leases::assert_check(named("node addresses"), Health::Warning, &words);
    assert_eq!(named("kubelet ports").unwrap().health, Health::Unknown);
    let agents = named("agents").unwrap().reason;
    assert!(
        agents.contains("b (shares its address)") && !agents.contains("UDP"),
        "{agents}"
    );
}
