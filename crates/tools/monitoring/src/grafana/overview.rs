//! The first screen, for an operator who has just been paged: does swimlet work, which nodes are down,
//! and what has it done?
//!
//! It reads only the aggregators' series, so its cost does not grow with the cluster.

use serde_json::{Value, json};

use super::{Grid, colours, over_time, panel, stat, target};

const LEADERS: &str = r#"swimlet_aggregator_leader{cluster="$cluster"}"#;
const NO_BACKSTOP: &str = r#"swimlet_backstop{cluster="$cluster",backstop="nothing"} == 1"#;
const GREY: &str = "#6e7079";

/// The value of a status tile, which selects its colour. The words are in the label `text`.
#[derive(Clone, Copy)]
enum Level {
    Unknown = 1,
    Neutral,
    Healthy,
    Doubtful,
    Wrong,
}

/// What the table says for each verdict.
const VERDICTS: [(&str, &str); 13] = [
    ("Unreachable", "Unreachable: the host sends no packets"),
    ("KubeletDown", "KubeletDown: the kubelet is dead or hangs"),
    ("ApiCutOff", "ApiCutOff: the kubelet lost the API server"),
    ("HeartbeatSilent", "HeartbeatSilent: no heartbeats arrive"),
    ("MeshCutOff", "MeshCutOff: only its peers cannot reach it"),
    ("AgentMissing", "AgentMissing: only its agent is down"),
    ("Left", "Left: its agent has shut down"),
    (
        "Unverifiable",
        "Unverifiable: silent, but too few witnesses",
    ),
    ("Unmonitored", "Unmonitored: it has no agent"),
    ("Withheld", "It does not respond"),
    ("Suspect", "Suspect: peers report a failure"),
    ("InMaintenance", "It is in maintenance"),
    ("Alive", "Alive: its agent responds"),
];

/// What the table says for each state, and in which colour.
const STATES: [(&str, &str, &str); 14] = [
    ("marked", "Marked Ready=Unknown", "red"),
    ("pods_marked", "Replicas marked, Node delayed", "red"),
    ("observe", "Not marked: observe mode", "red"),
    ("pause", "Not marked: paused", "red"),
    ("hold", "Not marked: on hold", "orange"),
    ("planned", "Not marked: planned work", "blue"),
    ("breaker", "Not marked: circuit breaker", "red"),
    ("shared_cause", "Not marked: shared cause", "red"),
    ("unwritten", "Not marked: write pending", "red"),
    ("unconfirmed", "Not marked: too little evidence", "red"),
    ("silent", "Not marked: it may be alive", "red"),
    ("suspect", "Not marked yet: verifying", "orange"),
    ("running", "Running, so not marked", "orange"),
    ("recovered", "Recovered", "blue"),
];

/// The same for the cause of an outage.
const CAUSES: [(&str, &str, &str); 6] = [
    ("silent", "Silent host", "text"),
    ("hang", "Hang", "text"),
    ("shutdown", "Shutdown", "text"),
    ("kubelet", "Kubelet", "text"),
    ("api", "API access", "text"),
    ("unknown", "Unknown", "text"),
];

/// Places the panels. They fill 15 rows of the grid, which is 570 pixels.
pub(super) fn place(grid: &mut Grid) {
    grid.place(nodes_alive(), 5, 3);
    grid.place(leader(), 5, 3);
    grid.place(mode(), 5, 3);
    grid.place(lease_stage(), 4, 3);
    grid.place(backstop(), 5, 3);
    grid.place(problems(), 18, 6);
    grid.place(alerts(), 6, 6);
    let top = grid.bottom;
    grid.place(verdicts_over_time(), 12, 6);
    let tiles = [marks(), brief_outages(), detection_time(), writes_saved()];
    for (tile, (x, y)) in tiles.into_iter().zip([(12, 0), (18, 0), (12, 3), (18, 3)]) {
        grid.place_at(tile, (x, top + y), (6, 3));
    }
}

/// Selects the leader's series of a metric. Two leaders count once for each value of `label`.
fn of_leader(metric: &str, matchers: &str, label: &str) -> String {
    let comma = if matchers.is_empty() { "" } else { "," };
    format!(
        r#"max by ({label}) ({metric}{{cluster="$cluster"{comma}{matchers}}} and on (instance) {LEADERS} == 1)"#
    )
}

/// Like [`of_leader`], for a fact about the cluster that a standby also knows, and that matters most
/// without a leader.
fn of_leader_or_any(metric: &str, label: &str) -> String {
    let leaders = of_leader(metric, "", label);
    format!(r#"({leaders} or on () max by ({label}) ({metric}{{cluster="$cluster"}}))"#)
}

fn problem_count(matchers: &str) -> String {
    format!(
        "sum({})",
        of_leader("swimlet_node_problems", matchers, "state")
    )
}

/// A tile that shows the first case whose query has a result. `$1` in its text is that result's label
/// `detail`.
fn status(title: &str, about: &str, cases: &[(&str, Level, &str)]) -> Value {
    let last = [
        (LEADERS, Level::Unknown, "Unknown"),
        ("vector(1)", Level::Unknown, "No data"),
    ];
    let cases = cases.iter().chain(&last).map(|(query, level, text)| {
        let level = *level as u8;
        format!(r#"label_replace({level} * group by (detail) ({query}), "text", "{text}", "detail", "(.*)")"#)
    });
    let expr = Vec::from_iter(cases).join("\nor on () ");
    let steps = json!([
        {"value": null, "color": GREY},
        {"value": Level::Neutral as u8, "color": "semi-dark-blue"},
        {"value": Level::Healthy as u8, "color": "semi-dark-green"},
        {"value": Level::Doubtful as u8, "color": "semi-dark-orange"},
        {"value": Level::Wrong as u8, "color": "semi-dark-red"},
    ]);
    let mut tile = panel(title, about, vec![target(&expr, "{{text}}", true)]);
    stat(&mut tile, steps);
    tile["options"]["textMode"] = json!("name");
    tile
}

fn nodes_alive() -> Value {
    let all = format!("sum({})", of_leader("swimlet_nodes", "", "verdict"));
    let down = problem_count(r#"state!~"running|recovered""#);
    let counts = format!(
        r#"label_join(count_values("alive", {all} - {down}) * on () group_left (all) count_values("all", {all}), "detail", " of ", "alive", "all")"#
    );
    let when = |condition: String| format!("{counts} and on () {condition} > 0");
    let failed = when(problem_count(r#"state!~"suspect|running|recovered""#));
    let doubtful = when(problem_count(r#"state=~"suspect|running""#));
    let probed = when(of_leader("swimlet_nodes", r#"verdict="Alive""#, ""));
    status(
        "Nodes",
        "Nodes that have not failed and are not suspected. A node without an agent counts as alive until its heartbeats stop. Only a leader can tell.",
        &[
            (&failed, Level::Wrong, "$1 alive"),
            (&doubtful, Level::Doubtful, "$1 alive"),
            (&probed, Level::Healthy, "$1 alive"),
            (&counts, Level::Unknown, "No agent responds"),
        ],
    )
}

fn leader() -> Value {
    let several = format!(r#"count_values("detail", sum({LEADERS}) > 1)"#);
    let address = format!(r#"label_replace({LEADERS} == 1, "detail", "$1", "instance", "(.*)")"#);
    let node = format!(r#"label_replace({address}, "detail", "$1", "node", "(.+)")"#);
    let earlier = format!("last_over_time({LEADERS}[1d])");
    status(
        "swimlet's leader",
        "The node of the aggregator that holds the leader election Lease. Without a leader, swimlet marks no nodes.",
        &[
            (&several, Level::Wrong, "$1 leaders"),
            (&node, Level::Healthy, "$1"),
            (LEADERS, Level::Wrong, "No leader"),
            (&earlier, Level::Wrong, "None responds"),
        ],
    )
}

fn mode() -> Value {
    let paused = of_leader("swimlet_paused", "", "") + " == 1";
    let nodes = |mode: &str| of_leader("swimlet_mode_nodes", &format!(r#"mode="{mode}""#), "");
    let (observed, enforced) = (nodes("observe") + " > 0", nodes("enforce") + " > 0");
    let unwatched = format!(r#"count_values("detail", {observed}) and on () {NO_BACKSTOP}"#);
    let some = format!(r#"count_values("detail", {observed}) and on () {enforced}"#);
    status(
        "Mode",
        "swimlet marks nodes only in enforce mode, and not during a pause. Observe mode is red if Kubernetes does not detect failures either.",
        &[
            (&unwatched, Level::Wrong, "Observe on $1 node(s)"),
            (&paused, Level::Doubtful, "Paused"),
            (&some, Level::Neutral, "Observe on $1 node(s)"),
            (&observed, Level::Neutral, "Observe"),
            (&enforced, Level::Healthy, "Enforce"),
        ],
    )
}

fn lease_stage() -> Value {
    let too_slow = of_leader("swimlet_unsafe_leases", "", "") + " == 1";
    let sampled = of_leader_or_any("swimlet_lease_sampled_kubelets", "lease");
    let most = format!("topk(1, {sampled} > 0)");
    let stage = |lease: &str| {
        format!(
            r#"{most} and on (lease) swimlet_lease_sampled_kubelets{{cluster="$cluster",lease="{lease}"}}"#
        )
    };
    status(
        "Node Leases",
        "The stage of most kubelets' Leases: default, slow or off. Too slow: Kubernetes marks healthy nodes between two renewals.",
        &[
            (&too_slow, Level::Wrong, "Too slow"),
            (&stage("default"), Level::Neutral, "Default"),
            (&stage("slow"), Level::Neutral, "Slow"),
            (&stage("off"), Level::Neutral, "Off"),
        ],
    )
}

fn backstop() -> Value {
    let grace = of_leader_or_any("swimlet_grace_period_seconds", "");
    let grace = format!(
        r#"count_values("detail", round({grace})) and on () swimlet_backstop{{cluster="$cluster",backstop="kubernetes"}} == 1"#
    );
    status(
        "Fallback detector",
        "What marks a failed node if swimlet does not. None: the controller managers leave detection to swimlet (KEP-6371). Unknown: swimlet cannot read their settings.",
        &[
            (NO_BACKSTOP, Level::Neutral, "None"),
            (&grace, Level::Neutral, "Kubernetes, $1 s"),
        ],
    )
}

/// A row of a table that has only this text, while the query has a result.
fn note(query: &str, column: &str, text: &str) -> String {
    format!(
        r#"max by ({column}) (label_replace(NaN * ({query}), "{column}", "{text}", "detail", "(.*)"))"#
    )
}

/// A table with these columns: each has a label or `Value`, a heading, and the properties of its field.
fn table(title: &str, about: &str, expr: &str, columns: &[(&str, &str, Value)]) -> Value {
    let mut query = target(expr, "", true);
    query["format"] = json!("table");
    let mut table = panel(title, about, vec![query]);
    let (mut order, mut headings, mut overrides) = (json!({}), json!({}), Vec::new());
    for (index, (field, heading, properties)) in columns.iter().enumerate() {
        (order[*field], headings[*field]) = (json!(index), json!(heading));
        let matcher = json!({"id": "byName", "options": heading});
        overrides.push(json!({"matcher": matcher, "properties": properties}));
    }
    let hidden = json!({"Time": true, "Value": order.get("Value").is_none()});
    let options = json!({"excludeByName": hidden, "indexByName": order, "renameByName": headings});
    table["type"] = json!("table");
    table["options"] = json!({"showHeader": true, "cellHeight": "sm"});
    table["transformations"] = json!([{"id": "organize", "options": options}]);
    table["fieldConfig"] = json!({
        "defaults": {"color": {"mode": "fixed", "fixedColor": "text"}, "custom": {"minWidth": 80}},
        "overrides": overrides,
    });
    table
}

/// The properties of a column of words, each with its replacement and colour.
fn words<'a>(width: u32, words: impl IntoIterator<Item = (&'a str, &'a str, &'a str)>) -> Value {
    let words = words.into_iter();
    let words = words.map(|(value, text, color)| (value, json!({"text": text, "color": color})));
    json!([
        {"id": "custom.width", "value": width},
        {"id": "custom.cellOptions", "value": {"type": "color-text"}},
        {"id": "mappings", "value": [{"type": "value", "options": Value::from_iter(words)}]},
    ])
}

fn problems() -> Value {
    const LABELS: &str = "affected_node, verdict, state";
    let named = |matchers| of_leader("swimlet_node_problem_start_time_seconds", matchers, LABELS);
    let rows = |nodes: String| format!("sort_desc(1000 * {nodes})");
    // `topk` keeps the join valid while two leaders describe a node differently.
    let outages = of_leader(
        "swimlet_node_down_start_time_seconds",
        "",
        "affected_node, cause",
    );
    let outages = format!("topk by (affected_node) (1, 1 + 0 * {outages})");
    let failing = named(r#"state!~"running|recovered""#);
    let failing = format!(
        "({failing} * on (affected_node) group_left (cause) {outages} or on (affected_node) {failing})"
    );
    let all = problem_count("");
    let more = format!(
        r#"count_values("detail", {all} - count({}) > 0)"#,
        named("")
    );
    let expr = format!(
        "{}\nor {}\nor {}\nor on () {}\nor on () {}\nor on () {}",
        rows(failing),
        rows(named(r#"state=~"running|recovered""#)),
        note(&more, "affected_node", "and $1 more"),
        note(&all, "affected_node", "None"),
        note(
            LEADERS,
            "affected_node",
            "Unknown, because no leader reports them"
        ),
        note("vector(1)", "affected_node", "No data"),
    );
    let verdicts = VERDICTS.map(|(verdict, text)| (verdict, text, "text"));
    let blank = json!({"match": "null+nan", "result": {"text": " "}});
    let since = json!([
        {"id": "custom.width", "value": 165},
        {"id": "unit", "value": "dateTimeAsIso"},
        {"id": "mappings", "value": [{"type": "special", "options": blank}]},
    ]);
    table(
        "Nodes that need attention",
        "Nodes that are down come first. A node stays listed for 4 minutes after it has recovered. The leader names 25 nodes for each verdict and state, and the last row counts the rest. `kubectl swimlet explain NODE` has the evidence.",
        &expr,
        &[
            ("affected_node", "Node", json!([])),
            ("verdict", "Why", words(310, verdicts)),
            ("cause", "Cause", words(100, CAUSES)),
            ("state", "State", words(225, STATES)),
            ("Value", "Began", since),
        ],
    )
}

fn alerts() -> Value {
    // Some of these series have no cluster.
    let firing = |severity: &str| {
        format!(
            r#"group by (alertname, severity) (ALERTS{{alertname=~"Swimlet.+",alertstate="firing",cluster=~"$cluster|",severity{severity}}})"#
        )
    };
    let expr = format!(
        "{}\nor {}\nor on () {}\nor on () {}",
        firing(r#"="critical""#),
        firing(r#"!="critical""#),
        note("swimlet:rules_loaded", "alertname", "None"),
        note(
            "vector(1)",
            "alertname",
            "Unknown, because the rules are not loaded"
        ),
    );
    let severities = [
        ("critical", "critical", "red"),
        ("warning", "warning", "orange"),
    ];
    table(
        "Firing alerts",
        "swimlet's alerts, the critical ones first. The link Runbooks has a section for each.",
        &expr,
        &[
            ("alertname", "Alert", json!([])),
            ("severity", "Severity", words(90, severities)),
        ],
    )
}

fn verdicts_over_time() -> Value {
    let nodes = of_leader(
        "swimlet_nodes",
        r#"verdict!~"Alive|Unmonitored""#,
        "verdict",
    );
    let failures = r#"swimlet_decisions_total{cluster="$cluster",verdict=~"Unreachable|KubeletDown|ApiCutOff|HeartbeatSilent"}"#;
    // The counter shows a failure that began and ended between two steps or scrapes.
    let expr = format!(
        "{nodes} > 0\nor sum by (verdict) ({failures} - {failures} offset $__interval > 0)"
    );
    let mut graph = panel(
        "Nodes by verdict, except Alive",
        "The leader's verdicts at the end of each bar, and failures that ended within it. Only Unreachable, KubeletDown, ApiCutOff and HeartbeatSilent lead to a mark.",
        vec![target(&expr, "{{verdict}}", false)],
    );
    over_time(&mut graph, true);
    graph["fieldConfig"]["defaults"]["noValue"] = json!("Nothing in this range");
    graph["fieldConfig"]["defaults"]["decimals"] = json!(0);
    graph["fieldConfig"]["overrides"] = colours(&expr);
    graph
}

/// A tile with a number that is neither good nor bad.
fn number(
    title: &str,
    about: &str,
    (unit, decimals): (&str, u8),
    queries: &[(&str, &str)],
) -> Value {
    let targets = queries.iter().map(|(expr, name)| target(expr, name, true));
    let mut tile = panel(title, about, targets.collect());
    stat(&mut tile, json!([{"value": null, "color": "text"}]));
    tile["options"]["colorMode"] = json!("none");
    let defaults = &mut tile["fieldConfig"]["defaults"];
    (defaults["unit"], defaults["decimals"]) = (json!(unit), json!(decimals));
    defaults["noValue"] = json!("No data");
    tile
}

fn marks() -> Value {
    let writes = |outcome: &str| {
        format!(
            r#"sum(round(increase(swimlet_condition_writes_total{{cluster="$cluster",outcome="{outcome}"}}[$__range])))"#
        )
    };
    number(
        "Marks in this range",
        "Times that swimlet marked a node Ready=Unknown, and times that it would have but for observe mode. Outages in which it marked only replicas do not count.",
        ("none", 0),
        &[
            (&writes("written"), "marked"),
            (&(writes("would_write") + " > 0"), "only observed"),
        ],
    )
}

fn brief_outages() -> Value {
    let outages = r#"sum(round(increase(swimlet_healed_silences_total{cluster="$cluster",profile="fast"}[$__range])))"#;
    number(
        "Brief outages in this range",
        "Times that a node was silent for long enough for the fastest profile to mark its replicas, and back within 40 s.",
        ("none", 0),
        &[(outages, "outages")],
    )
}

fn detection_time() -> Value {
    let total = |part: &str| {
        format!(
            r#"sum(increase(swimlet_detection_seconds_{part}{{cluster="$cluster"}}[$__range]))"#
        )
    };
    let (sum, count) = (total("sum"), total("count"));
    let mut tile = number(
        "Mean detection time",
        "From the first evidence of a failure to the first decision, in this range. A crash takes 2 to 3 s by default, and a dead kubelet 50 s.",
        ("s", 1),
        &[(&format!("{sum} / ({count} > 0) or 0 * {count} - 1"), "mean")],
    );
    let none = json!({"-1": {"text": "No failure detected"}});
    tile["fieldConfig"]["defaults"]["mappings"] = json!([{"type": "value", "options": none}]);
    tile
}

fn writes_saved() -> Value {
    let saved = of_leader_or_any("swimlet_lease_renewals_avoided_per_second", "");
    number(
        "Lease writes saved",
        "Node Lease renewals that slow Leases or none save, compared with Kubernetes' defaults.",
        ("suffix: per second", 1),
        &[(&saved, "saved")],
    )
}
