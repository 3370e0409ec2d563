//! The results of a run as text.

use std::fmt::Write as _;

use comfy_table::{Cell, CellAlignment, Table, presets};

use crate::figures::{Figure, Findings, Unit};

/// All phases with their figures and targets.
pub(crate) fn of(findings: &Findings) -> String {
    let mut text = String::new();
    for phase in &findings.phases {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.add_rows(phase.figures.iter().map(|figure| {
            [
                Cell::new(format!(" {}", figure.name)),
                Cell::new(shown(figure.value, figure.unit)).set_alignment(CellAlignment::Right),
                Cell::new(bar(figure, findings.quick)),
            ]
        }));
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{}\n{}", phase.name, table.trim_fmt());
        if let Some(why) = phase.load.distrust()
            && !findings.is_simulated()
        {
            let _ = writeln!(
                text,
                "  the machine was too busy for reliable timings: {why}"
            );
        }
    }
    for note in &findings.notes {
        let _ = writeln!(text, "{note}");
    }
    if let Some(why) = &findings.broken_off {
        let _ = writeln!(text, "The run was aborted: {why}");
    }
    if findings.quick {
        text.push_str("A quick run is only a smoke test; its figures are not reliable.\n");
    }
    text
}

/// Formats a figure's limit. A quick run shows only the limits that must hold on any machine.
fn bar(figure: &Figure, quick: bool) -> String {
    let Some(bar) = figure.bar.filter(|bar| bar.must || !quick) else {
        return String::new();
    };
    let verdict = match (figure.holds(), bar.must) {
        (true, _) => "holds",
        (false, true) => "FAILS",
        (false, false) => "missed",
    };
    format!("≤ {}: {verdict}", shown(Some(bar.most), figure.unit))
}

/// Formats a number with its unit, without insignificant digits.
pub(crate) fn shown(value: Option<f64>, unit: Unit) -> String {
    let Some(value) = value else {
        return "never".to_owned();
    };
    let digits = match value.abs() {
        _ if value.fract() == 0.0 => 0,
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        size if size >= 1.0 => 2,
        _ => 3,
    };
    format!("{value:.digits$}{}", unit.as_str())
}
