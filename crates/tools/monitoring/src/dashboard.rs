//! The collapsed rows of the dashboard, for diagnosis. [`crate::grafana`] adds the first screen.
//!
//! Every query filters by the dashboard variable `cluster`. As in the alerts, gauges come from the
//! leading aggregator. Counters are summed, because whichever aggregator leads counts an incident once.
//! A stacked panel drops its zeros, which would fill its legend, and events are counted for each step,
//! because a rate makes one mark read as 0.02.

mod connections;
mod fencing;
mod members;
mod pod_network;
mod work;

/// A dashboard.
#[derive(Clone, Copy, Debug)]
pub struct Dashboard {
    /// The dashboard's Grafana UID. It never changes, so that links keep working.
    pub uid: &'static str,
    /// Its title.
    pub title: &'static str,
    /// Its collapsed rows, the most urgent first.
    pub rows: &'static [Row],
}

/// Panels under a heading.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The heading.
    pub title: &'static str,
    /// Its panels, from left to right.
    pub panels: &'static [Panel],
}

/// A panel.
#[derive(Clone, Copy, Debug)]
pub struct Panel {
    /// Its title.
    pub title: &'static str,
    /// The description: what the panel shows, and which values are healthy.
    pub about: &'static str,
    /// How it is drawn.
    pub kind: Kind,
    /// The values' unit.
    pub unit: Unit,
    /// Its width in columns, of which there are 24.
    pub width: u32,
    /// The text shown when there is no data.
    pub empty: &'static str,
    /// The panel's queries.
    pub queries: &'static [Query],
}

/// How a panel is drawn.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// The latest value, in the colour of the highest threshold that it reaches.
    Stat(&'static [Bound]),
    /// Lines over time.
    Lines,
    /// Stacked bars over time.
    Stacked,
    /// The newest values, a bar each.
    Ranked,
}

/// A threshold, and the colour of values at or above it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bound(pub f64, pub Colour);

/// A status colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    /// Neither healthy nor unhealthy.
    Neutral,
    /// Healthy.
    Right,
    /// May need attention.
    Doubtful,
    /// Unhealthy.
    Wrong,
}

/// A unit, as Grafana names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A number of things.
    Count,
    /// Seconds.
    Seconds,
    /// A rate per second.
    PerSecond,
    /// A fraction from 0 to 1.
    Share,
    /// 1 for yes, 0 for no.
    YesNo,
    /// Milliseconds since 1970, shown relative to now.
    FromNow,
}

/// A Prometheus query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Query {
    /// In PromQL, with Grafana's variables.
    pub expr: &'static str,
    /// The legend template for each series.
    pub legend: &'static str,
}

/// The one dashboard.
pub const SWIMLET: Dashboard = Dashboard {
    uid: "swimlet",
    title: "swimlet",
    rows: &[
        work::DETECTION,
        work::API,
        members::MESH,
        fencing::FENCING,
        pod_network::POD_NETWORK,
        connections::CONNECTIONS,
    ],
};

/// The text of an empty panel that drops its zeros.
const NOTHING: &str = "Nothing in this range";

/// Builds a query with a legend template.
const fn by(expr: &'static str, legend: &'static str) -> Query {
    Query { expr, legend }
}

impl Unit {
    /// Grafana's name for it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Count => "short",
            Self::Seconds => "s",
            Self::PerSecond => "ops",
            Self::Share => "percentunit",
            Self::YesNo => "bool_on_off",
            Self::FromNow => "dateTimeFromNow",
        }
    }
}

impl Colour {
    /// Grafana's name for it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Neutral => "text",
            Self::Right => "green",
            Self::Doubtful => "orange",
            Self::Wrong => "red",
        }
    }
}

/// Returns every query of the collapsed rows, with its panel.
pub fn queries(dashboard: &Dashboard) -> impl Iterator<Item = (&'static Panel, Query)> {
    let panels = dashboard.rows.iter().flat_map(|row| row.panels);
    panels.flat_map(|panel| panel.queries.iter().map(move |query| (panel, *query)))
}
