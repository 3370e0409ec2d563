//! The row about the connection cleaners. It has no data while they are off.

use super::{Kind, Panel, Row, Unit, by};

pub(super) const CONNECTIONS: Row = Row {
    title: "Connection cleaner",
    panels: &[Panel {
        title: "Connections closed",
        about: "Connections to dead nodes that were closed in this range (enforce), or would have been (observe). `kubectl swimlet explain NODE` shows those of one node.",
        kind: Kind::Ranked,
        unit: Unit::Count,
        width: 24,
        empty: "the connection cleaner is off",
        queries: &[by(
            r#"sum by (mode) (round(increase(swimlet_cleaner_closed_total{cluster="$cluster"}[$__range])))"#,
            "{{mode}}",
        )],
    }],
};
