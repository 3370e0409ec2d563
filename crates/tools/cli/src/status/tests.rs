use swimlet_api::v1::account::Account;

use super::*;

#[tokio::test]
async fn without_a_query_the_state_is_unknown_unless_the_lease_has_expired() {
    for (renewed_s_ago, expected) in [
        (None, "may not query the aggregators Leader unknown"),
        (
            Some(1),
            "Leader a holds the Lease (last renewed 1.0 s ago) Aggregators",
        ),
        (Some(11), "State Unavailable."),
    ] {
        let mut discovery = aggregators::tests::without_token().await;
        discovery.lease = renewed_s_ago.map(|_| aggregators::LeaseInfo {
            holder: "a".to_owned(),
            duration_s: 10,
            renewed_s_ago,
            ..Default::default()
        });
        let text = page_text(&Overview::new(discovery, Vec::new(), Vec::new(), None));
        assert!(text.contains("Because your account may not"), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

/// Behind a firewall, only the Lease shows whether swimlet works.
#[tokio::test]
async fn an_unreachable_leader_is_unknown_while_it_renews_the_lease() {
    for (renewed_s_ago, has_standby, expected) in [
        (1, false, "State Unknown"),
        (1, true, "State Unknown"),
        (60, false, "State Unavailable"),
        (60, true, "State Unavailable"),
    ] {
        let mut discovery = aggregators::tests::behind_a_firewall(renewed_s_ago).await;
        discovery
            .aggregators
            .extend(has_standby.then(|| AggregatorPod {
                status: Some(v1::Status::default()),
                ..AggregatorPod::default()
            }));
        let text = page_text(&Overview::new(discovery, Vec::new(), Vec::new(), None));
        assert!(text.contains(expected), "{text}");
        assert!(text.contains("allow TCP 10273"), "{text}");
        assert!(text.contains("may not use a port-forward"), "{text}");
        let state = text.split(" Leader ").next().unwrap();
        assert_eq!(state.contains("left to Kubernetes"), renewed_s_ago > 1);
    }
}

#[test]
fn a_shared_cause_restricts_and_departed_agents_only_warn() {
    let page_text = |shared_cause: Option<u64>| {
        let status = serde_json::json!({
            "leads": true, "edge": {"api_answers": true, "nodes_fresh": true},
            "brakes": ["covered-by-none"], "shared_cause": shared_cause,
            "proof": {"passing": 2, "failing": 4},
        });
        let status = serde_json::from_value(status).unwrap();
        let page = page_of(status, v1::Verdicts::default()).plain();
        page.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let warned = page_text(None);
    for part in ["State Working", "most agents shut down", "2 of 6 nodes"] {
        assert!(warned.contains(part), "{warned}");
    }
    let restricted = page_text(Some(4));
    for part in ["State Restricted", "4 nodes lack proof of life"] {
        assert!(restricted.contains(part), "{restricted}");
    }
}

/// The account of a node that is down, and of which this much is marked.
fn down(verdict: &str, marked: &str) -> Account {
    let account = serde_json::json!({
        "health": "down", "verdict": verdict, "marked": marked, "summary": "what was done",
    });
    serde_json::from_value(account).unwrap()
}

/// A working leader's view of nodes `n0`, `n1`, … with these verdicts. Those that are down have their `marked`.
fn overview(cells: &[(&str, Option<&str>)]) -> Overview {
    let mut status = serde_json::from_str::<v1::Status>(
        r#"{"leads": true, "edge": {"api_answers": true, "nodes_fresh": true}}"#,
    )
    .unwrap();
    let mut nodes = Vec::new();
    for (index, &(verdict, marked)) in cells.iter().enumerate() {
        *status
            .nodes
            .by_verdict
            .entry(verdict.to_owned())
            .or_default() += 1;
        nodes.push(v1::Standing {
            name: format!("n{index}"),
            verdict: verdict.to_owned(),
            account: marked.map(|marked| down(verdict, marked)),
            ..v1::Standing::default()
        });
    }
    let accounts = nodes
        .iter()
        .filter_map(|node| Some((node.name.clone(), node.account.clone()?)));
    let live = v1::live::Update {
        accounts: Some(accounts.collect()),
        ..Default::default()
    };
    let mut discovery = Discovery::default();
    discovery.aggregators.push(AggregatorPod {
        status: Some(status),
        ..AggregatorPod::default()
    });
    Overview::new(discovery, nodes, Vec::new(), live.try_into().ok())
}

fn page_text(overview: &Overview) -> String {
    let page = page(overview).plain();
    page.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_accounts_say_which_nodes_are_down_whatever_their_verdicts() {
    let unmarked = "Working: 1 of 2 nodes down (1 not marked)";
    let cut_off = "Working: 0 of 2 nodes down, 1 cut off from peers";
    for (verdict, marked, expected, tone) in [
        ("Left", None, "Working: 0 of 2 nodes down", Tone::Good),
        (
            "Alive",
            Some("node"),
            "Working: 1 of 2 nodes down",
            Tone::Warning,
        ),
        ("Left", Some("no"), unmarked, Tone::Warning),
        ("MeshCutOff", Some("no"), unmarked, Tone::Warning),
        ("MeshCutOff", None, cut_off, Tone::Warning),
    ] {
        let overview = overview(&[("Alive", None), (verdict, marked)]);
        assert_eq!(state(&overview), (expected.to_owned(), tone), "{verdict}");
        let text = page_text(&overview);
        assert_eq!(
            text.contains("down: what was done"),
            marked.is_some(),
            "{text}"
        );
    }
    let unchecked = overview(&[("Left", Some("node")), ("Unmonitored", Some("node"))]);
    assert_eq!(Vec::from_iter(&unchecked.down_unchecked), ["n1"]);
}

#[test]
fn without_accounts_no_number_of_nodes_is_said_to_be_down() {
    let mut overview = overview(&[("Alive", None)]);
    overview.down = Down::try_from(v1::live::Update::default())
        .ok()
        .map(|down| down.all);
    let unread = "Working: at least 0 of 1 node down".to_owned();
    assert_eq!(state(&overview), (unread, Tone::Warning));
}

#[test]
fn a_failed_mark_degrades_the_state_until_the_node_is_marked() {
    let failing = "Degraded: 1 of 1 node down (1 not marked); swimlet cannot mark n0: denied";
    for (marked, expected) in [("no", failing), ("node", "Working")] {
        let live = serde_json::json!({
            "accounts": {"n0": down("Unreachable", marked)},
            "failed_marks": [{"node": "n0", "error": "denied"}],
        });
        let live: v1::live::Update = serde_json::from_value(live).unwrap();
        let discovery = overview(&[("Unreachable", Some(marked))]).discovery;
        let overview = Overview::new(discovery, Vec::new(), Vec::new(), live.try_into().ok());
        let (text, _) = state(&overview);
        assert!(text.starts_with(expected), "{text}");
    }
}

#[test]
fn with_nothing_behind_it_swimlet_works_only_if_it_marks_failed_nodes() {
    let unmarked = "Degraded: 1 of 2 nodes down (1 not marked); n1 stays unmarked";
    for (regime, mode, rule, down_s, expected) in [
        ("external", "enforce", "BrakeGraded", 10, "Working"),
        ("external", "enforce", "BrakeGraded", 60, unmarked),
        ("external", "enforce", "Hold", 19 * 60, "Working"),
        ("external", "enforce", "Hold", 20 * 60, unmarked),
        (
            "external",
            "observe",
            "BrakeGraded",
            10,
            "the mode is observe",
        ),
        ("relaxed", "observe", "Hold", 3_600, "Working"),
    ] {
        let mut overview = overview(&[("Alive", None), ("Withheld", Some("no"))]);
        let account = overview.nodes[0].account.as_mut().unwrap();
        (account.awaits, account.for_ms) = (rule.to_lowercase(), Some(down_s * 1_000));
        let status = overview.discovery.aggregators[0].status.as_mut().unwrap();
        (status.regime.regime, status.mode) = (Some(regime.to_owned()), mode.to_owned());
        let (text, _) = state(&overview);
        assert!(text.contains(expected), "{text}");
        let is_working = expected == "Working";
        assert_eq!(text.starts_with("Working"), is_working, "{text}");
        assert_eq!(text.contains("detection is off"), !is_working, "{text}");
    }
}

#[test]
fn no_lease_renewals_are_not_shown_as_a_negative_rate() {
    let mut status = v1::Status::default();
    status.regime.regime = Some("external".to_owned());
    (
        status.regime.leases_per_s,
        status.regime.leases_standard_per_s,
    ) = (-0.0, -0.0);
    let page = page_of(status, v1::Verdicts::default()).plain();
    assert!(
        page.contains(" 0.0 Lease") && !page.contains("-0"),
        "{page}"
    );
}

/// A suspected node must not appear as Alive in the counts or in the list.
#[test]
fn a_node_with_an_open_case_is_suspect_and_shows_its_request() {
    let status = serde_json::json!({
        "nodes": {"by_verdict": {"Alive": 3}, "suspected": 1},
        "zones": [{"name": "a", "nodes": 2, "alive": 2, "suspected": 1}, {"name": "b"}],
        "heartbeat_requests": {"enabled": true, "askable": 2, "unsupported": 1},
    });
    let verdicts = serde_json::json!({"nodes": [{
        "name": "n1", "verdict": "Alive", "suspected": true, "accusers": 2,
        "heartbeat_request": {"state": "unanswered", "asked_ms_ago": 900},
    }]});
    let status = serde_json::from_value(status).unwrap();
    let page = page_of(status, serde_json::from_value(verdicts).unwrap()).plain();
    let words = page.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "3: 2 Alive, 1 Suspect",
        "ALIVE a 2 1",
        "2 of 3 nodes with an agent can be asked",
        "n1 - Suspect (reported by 2 members); heartbeat request unanswered",
    ] {
        assert!(words.contains(part), "{part:?} is missing in:\n{page}");
    }
}

#[test]
fn the_node_mark_delay_and_what_remains_of_it_are_shown() {
    let status = serde_json::json!({"settings": {"node-mark-delay": {"value": "40s"}}});
    let verdicts = serde_json::json!({"nodes": [{"account": {
        "health": "down", "cause": "silent", "summary": "waiting", "awaits_ms": 3_000,
    }}]});
    let status = serde_json::from_value(status).unwrap();
    let page = page_of(status, serde_json::from_value(verdicts).unwrap()).plain();
    for part in [
        "other pods 40s after",
        "down (silent host): waiting (3.0 s left)",
    ] {
        assert!(page.contains(part), "{part:?} is missing in:\n{page}");
    }
}

#[test]
fn the_state_line_reports_working_paused_restricted_degraded_or_unavailable() {
    let status = |change: fn(&mut v1::Status)| {
        let mut cells = vec![("Alive", None); 3];
        cells.extend([("Unreachable", Some("node")), ("Withheld", Some("node"))]);
        let mut overview = overview(&cells);
        change(overview.discovery.aggregators[0].status.as_mut().unwrap());
        state(&overview).0
    };
    assert_eq!(status(|_| ()), "Working: 2 of 5 nodes down");
    let paused = status(|status| status.paused = Some(String::new()));
    assert!(paused.starts_with("Paused: 2 of 5"), "{paused}");
    let restricted = status(|status| status.brakes.push("share".to_owned()));
    assert!(restricted.starts_with("Restricted"), "{restricted}");
    let stale = status(|status| status.edge.nodes_fresh = false);
    assert!(stale.starts_with("Degraded"), "{stale}");
    assert!(status(|status| status.nodes.without_agent = 2).starts_with("Working"));
    let no_mesh = status(|status| status.nodes.without_agent = 3);
    assert!(no_mesh.starts_with("Degraded"), "{no_mesh}");
    let leaderless = status(|status| status.leads = false);
    assert!(
        leaderless.starts_with("Unavailable: there is no leader"),
        "{leaderless}"
    );
    let mut absent = overview(&[]);
    absent.discovery.aggregators.clear();
    assert!(state(&absent).0.starts_with("Unavailable"));
}

/// A leader's view of these nodes, as `/v1/verdicts` has them.
fn with_nodes(nodes: Vec<serde_json::Value>) -> Overview {
    let discovery = overview(&vec![("Alive", None); nodes.len()]).discovery;
    let nodes: Vec<v1::Standing> = serde_json::from_value(nodes.into()).unwrap();
    let accounts = nodes
        .iter()
        .filter_map(|it| Some((it.name.clone(), it.account.clone()?)));
    let live = v1::live::Update {
        accounts: Some(accounts.collect()),
        ..Default::default()
    };
    Overview::new(discovery, nodes, Vec::new(), live.try_into().ok())
}

#[test]
fn each_kind_of_trouble_is_in_the_first_line_and_has_one_account() {
    use serde_json::json;
    let answered = json!({"state": "answered", "asked_ms_ago": 90_000});
    let failed = |marked, more| json!({"health": "down", "verdict": "Unreachable", "marked": marked, "summary": "s", "cost": more});
    for (node, first_line, row) in [
        (
            json!({"ready": "False"}),
            "0 of 1 node down, 1 NotReady",
            "Alive; its kubelet reports NotReady",
        ),
        (
            json!({"account": {"health": "suspect", "verdict": "KubeletDown", "cause": "kubelet", "summary": "s"}}),
            "0 of 1 node down, 1 suspect",
            "Suspect; suspect (kubelet down): s",
        ),
        (
            json!({"verdict": "Withheld", "account": failed("no", json!(null)), "heartbeat_request": answered}),
            "1 of 1 node down (1 not marked)",
            "Unreachable (Withheld); down: s For",
        ),
        (
            json!({"account": failed("replicas", json!({"left_early": 2, "complete": true}))}),
            "1 of 1 node down (1 with replicas out while the Node waits)",
            "2 pods left early",
        ),
    ] {
        let mut all = json!({"name": "n", "verdict": "Alive"});
        all.as_object_mut()
            .unwrap()
            .extend(node.as_object().unwrap().clone());
        let overview = with_nodes(vec![all]);
        assert_eq!(
            state(&overview),
            (format!("Working: {first_line}"), Tone::Warning)
        );
        assert!(
            page_text(&overview).contains(row),
            "{}",
            page_text(&overview)
        );
    }
}

#[test]
fn a_lost_zone_fits_a_screen_with_its_worst_node_first() {
    let node = |index: usize| {
        let names = if index == 77 {
            vec!["shop/db"]
        } else {
            Vec::new()
        };
        serde_json::json!({"name": format!("node-{index}"), "verdict": "Unreachable", "account": {
            "health": "down", "verdict": "Unreachable", "cause": "silent", "marked": "node",
            "summary": "marked Ready=Unknown by swimlet; waiting for its return",
            "cost": {"complete": true, "left_early": 9, "waited": {"stateful": 1}, "lost_services": names.len(), "lost_service_names": names},
        }})
    };
    let mut overview = with_nodes((0..200).map(node).collect());
    let status = overview.discovery.aggregators[0].status.as_mut().unwrap();
    status.paused = Some("expires=2027-01-01T12:00:00Z see `kubectl get pods`".to_owned());
    status.holds = v1::Holds {
        nodes: 1,
        first: [("n9".to_owned(), "on hold".to_owned())].into(),
    };
    let page = brief_page(&overview).plain();
    assert!(
        page.starts_with("State") && page.lines().count() < 24,
        "{page}"
    );
    let words = Vec::from_iter(page.split_whitespace()).join(" ");
    for part in [
        "Services no endpoint was left for shop/db",
        "VERDICT node-77",
        "until 2027-01-01T12:00:00Z; reason: see 'kubectl get pods'",
        "`swimlet resume --node n9`",
        "`swimlet explain node-77`",
    ] {
        assert!(words.contains(part), "{part:?} is missing in:\n{page}");
    }
}
