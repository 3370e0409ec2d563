//! Renders the dashboard in Grafana's classic JSON model, which Grafana's sidecar and import accept.

mod overview;

use serde_json::{Value, json};
use swimlet_process::catalogue;

use crate::dashboard::{Bound, Dashboard, Kind, Panel, Row, Unit};
use crate::query::selectors;

/// Columns of Grafana's grid.
const COLUMNS: u32 = 24;
/// Height of a stat, and of any other panel, in the grid's rows.
const STAT_HEIGHT: u32 = 4;
const PANEL_HEIGHT: u32 = 8;
/// Grafana 10's model; later ones migrate it.
const SCHEMA_VERSION: u32 = 39;
/// The steps of a graph, whatever the time range. Prometheus holds a sample for each step and series,
/// and a cluster may have 5,000 agents.
const STEPS_MAX: u32 = 120;

/// Series whose name says how things are have the same colour in every panel.
const COLOURS: [(&str, &[&str]); 8] = [
    ("green", &["passing", "askable", "written"]),
    (
        "red",
        &["Unreachable", "failing", "failed", "no_pod", "minority"],
    ),
    ("dark-red", &["HeartbeatSilent", "share"]),
    ("super-light-red", &["KubeletDown"]),
    (
        "orange",
        &["ApiCutOff", "never_passed", "unsupported", "graded"],
    ),
    (
        "yellow",
        &["Suspect", "no_answer", "Unverifiable", "covered-by-none"],
    ),
    ("purple", &["Withheld", "MeshCutOff"]),
    ("blue", &["AgentMissing", "Left", "InMaintenance"]),
];

/// Panels, laid out from left to right and from top to bottom.
#[derive(Default)]
struct Grid {
    panels: Vec<Value>,
    /// Where the next panel goes if it fits.
    next: (u32, u32),
    bottom: u32,
    last_id: u32,
}

/// The dashboard's file.
#[must_use]
pub(crate) fn json(dashboard: &Dashboard) -> String {
    let mut text = format!("{:#}", model(dashboard));
    text.push('\n');
    text
}

/// The dashboard's model: the first screen, and below it the rows, collapsed.
#[must_use]
pub fn model(dashboard: &Dashboard) -> Value {
    let mut grid = Grid::default();
    overview::place(&mut grid);
    for row in dashboard.rows {
        grid.place_collapsed(row);
    }
    json!({
        "uid": dashboard.uid,
        "title": dashboard.title,
        "tags": ["kubernetes", "swimlet"],
        "schemaVersion": SCHEMA_VERSION,
        "version": 1,
        "editable": true,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "timepicker": {},
        "timezone": "browser",
        "annotations": {"list": []},
        "links": [{
            "title": "Runbooks",
            "type": "link",
            "url": concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/main/docs/operate/alerts.md"),
            "targetBlank": true,
            "icon": "doc",
        }],
        "templating": {"list": variables()},
        "panels": grid.panels,
    })
}

fn variables() -> Value {
    json!([
        {
            "name": "datasource",
            "label": "Prometheus",
            "type": "datasource",
            "query": "prometheus",
            "refresh": 1,
            "hide": 0,
            "current": {},
        },
        // One cluster at a time, because sums over several mislead. Without the label the value is
        // empty, and matches every series.
        {
            "name": "cluster",
            "label": "Cluster",
            "type": "query",
            "datasource": datasource(),
            "query": {"query": "label_values(swimlet_build_info, cluster)", "refId": "cluster"},
            "refresh": 2,
            "sort": 1,
            "multi": false,
            "includeAll": false,
            "current": {},
            "hide": 0,
        },
    ])
}

/// Without braces, which Flux's variable substitution would replace with nothing.
fn datasource() -> Value {
    json!({"type": "prometheus", "uid": "$datasource"})
}

impl Grid {
    fn place(&mut self, panel: Value, width: u32, height: u32) {
        let fits = self.next.0 + width <= COLUMNS;
        let corner = if fits { self.next } else { (0, self.bottom) };
        self.place_at(panel, corner, (width, height));
    }

    fn place_at(&mut self, mut panel: Value, (x, y): (u32, u32), (width, height): (u32, u32)) {
        self.last_id += 1;
        panel["id"] = json!(self.last_id);
        panel["gridPos"] = json!({"x": x, "y": y, "w": width, "h": height});
        self.panels.push(panel);
        self.next = (x + width, y);
        self.bottom = self.bottom.max(y + height);
    }

    /// A collapsed row holds its panels, and takes one line of the grid.
    fn place_collapsed(&mut self, row: &Row) {
        let top = self.bottom;
        let mut inner = Self {
            panels: Vec::new(),
            next: (0, top + 1),
            bottom: top + 1,
            last_id: self.last_id,
        };
        for panel in row.panels {
            let is_stat = matches!(panel.kind, Kind::Stat(_));
            let height = if is_stat { STAT_HEIGHT } else { PANEL_HEIGHT };
            inner.place(diagnostic(panel), panel.width, height);
        }
        self.last_id = inner.last_id;
        let row =
            json!({"type": "row", "title": row.title, "collapsed": true, "panels": inner.panels});
        self.place_at(row, (0, top), (COLUMNS, 1));
    }
}

fn target(expr: &str, legend: &str, instant: bool) -> Value {
    json!({
        "datasource": datasource(),
        "expr": expr,
        "legendFormat": legend,
        "instant": instant,
        "range": !instant,
    })
}

/// What every type of panel has.
fn panel(title: &str, about: &str, mut targets: Vec<Value>) -> Value {
    for (target, letter) in targets.iter_mut().zip('A'..) {
        target["refId"] = json!(letter);
    }
    json!({
        "title": title,
        "description": about,
        "datasource": datasource(),
        "targets": targets,
        "fieldConfig": {"defaults": {}, "overrides": []},
    })
}

/// A panel of a collapsed row.
fn diagnostic(source: &Panel) -> Value {
    let instant = matches!(source.kind, Kind::Stat(_) | Kind::Ranked);
    let queries = source.queries.iter();
    let targets = queries.map(|query| target(query.expr, query.legend, instant));
    let mut shown = panel(source.title, source.about, targets.collect());
    match source.kind {
        Kind::Stat(bounds) => {
            // The first step has no bound: JSON has no infinity.
            let step = |Bound(from, colour): &Bound| json!({"value": from.is_finite().then_some(*from), "color": colour.as_str()});
            stat(&mut shown, bounds.iter().map(step).collect());
        }
        Kind::Ranked => ranked(&mut shown),
        Kind::Lines => over_time(&mut shown, false),
        Kind::Stacked => over_time(&mut shown, true),
    }
    let config = &mut shown["fieldConfig"];
    config["defaults"]["unit"] = json!(source.unit.as_str());
    config["defaults"]["noValue"] = json!(source.empty);
    if source.unit == Unit::Count {
        config["defaults"]["decimals"] = json!(0);
    }
    if let (Kind::Stacked, [query]) = (source.kind, source.queries) {
        config["overrides"] = colours(query.expr);
    }
    shown
}

fn newest() -> Value {
    json!({"calcs": ["lastNotNull"], "fields": "", "values": false})
}

/// Grafana draws missing data in the colour of the first step.
fn stat(panel: &mut Value, steps: Value) {
    panel["type"] = json!("stat");
    panel["options"] = json!({
        "reduceOptions": newest(),
        "colorMode": "background_solid",
        "graphMode": "none",
        "justifyMode": "center",
        "orientation": "auto",
        "textMode": "auto",
        "text": {"valueSize": 24},
    });
    let defaults = &mut panel["fieldConfig"]["defaults"];
    defaults["color"] = json!({"mode": "thresholds"});
    defaults["thresholds"]["mode"] = json!("absolute");
    defaults["thresholds"]["steps"] = steps;
}

fn ranked(panel: &mut Value) {
    panel["type"] = json!("bargauge");
    panel["options"] = json!({
        "reduceOptions": newest(),
        "displayMode": "basic",
        "orientation": "horizontal",
        "namePlacement": "left",
        "showUnfilled": true,
        "valueMode": "text",
        "text": {"titleSize": 14, "valueSize": 14},
    });
    let colour = json!({"mode": "fixed", "fixedColor": "blue"});
    panel["fieldConfig"]["defaults"] = json!({"min": 0, "color": colour});
}

/// Stacked series are bars, because the outline of a stacked area hides a short incident beneath it.
fn over_time(panel: &mut Value, stacked: bool) {
    panel["type"] = json!("timeseries");
    panel["maxDataPoints"] = json!(STEPS_MAX);
    // The longest of the shipped scrape intervals.
    panel["interval"] = json!("30s");
    panel["options"] = json!({
        "legend": {"displayMode": "list", "placement": "bottom", "showLegend": true},
        "tooltip": {"mode": "multi", "sort": "desc"},
    });
    let custom = json!({
        "drawStyle": if stacked { "bars" } else { "line" },
        "barAlignment": -1,
        "fillOpacity": if stacked { 80 } else { 0 },
        "lineWidth": u8::from(!stacked),
        "showPoints": "never",
        "spanNulls": false,
        "stacking": {"mode": if stacked { "normal" } else { "none" }, "group": "A"},
    });
    panel["fieldConfig"]["defaults"] =
        json!({"min": 0, "color": {"mode": "palette-classic"}, "custom": custom});
}

/// Returns the overrides that give [`COLOURS`] to the label values of a query's metrics.
fn colours(expr: &str) -> Value {
    let selected = selectors(expr);
    let metrics = catalogue::ALL.iter();
    let metrics = metrics.filter(|metric| selected.iter().any(|used| used.metric == metric.name));
    let labels = Vec::from_iter(metrics.flat_map(|metric| metric.labels));
    let names = COLOURS
        .iter()
        .flat_map(|(colour, names)| names.iter().map(move |name| (colour, name)));
    let used = names.filter(|(_, name)| labels.iter().any(|label| label.values.contains(name)));
    let overrides = used.map(|(colour, name)| {
        json!({
            "matcher": {"id": "byName", "options": name},
            "properties": [{"id": "color", "value": {"mode": "fixed", "fixedColor": colour}}],
        })
    });
    overrides.collect()
}
