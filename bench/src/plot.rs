//! Draws the manual's charts from reports.

use std::path::{Path, PathBuf};

use anyhow::Context;
use plotters::backend::SVGBackend;
use plotters::chart::{ChartBuilder, SeriesLabelPosition};
use plotters::drawing::IntoDrawingArea;
use plotters::element::PathElement;
use plotters::series::LineSeries;
use plotters::style::{BLACK, Color, RGBColor, WHITE};

use crate::compare::Report;
use crate::figures::{Findings, Series};

/// The size in pixels. Documentation pages are about 700 wide.
const SIZE: (u32, u32) = (700, 380);
/// A palette that colour-blind readers can distinguish (Okabe and Ito, 2008).
const COLOURS: [RGBColor; 5] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
];
const LINE_PIXELS: u32 = 2;

/// The data and labels of a plot.
struct Picture {
    /// The file name, without the extension.
    name: &'static str,
    title: String,
    x: &'static str,
    y: &'static str,
    /// The legend's position, chosen so that it covers no line.
    legend: SeriesLabelPosition,
    lines: Vec<Series>,
}

/// Draws the reports in `folder` into `into`, and returns the files written.
pub(crate) fn plot(folder: &Path, into: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut drawn = Vec::new();
    for (path, svg) in pictures(folder, into)? {
        std::fs::write(&path, svg).with_context(|| path.display().to_string())?;
        drawn.push(path);
    }
    Ok(drawn)
}

/// Renders the plots of the reports in `folder`, and returns each with its output path.
fn pictures(folder: &Path, into: &Path) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let pictures = [
        detection_times(&reports_of("sim", folder)?),
        failed_requests(&reports_of("e2e", folder)?),
    ];
    let place = |picture: Picture| {
        let path = into.join(picture.name).with_extension("svg");
        let svg = picture.draw().with_context(|| path.display().to_string())?;
        Ok((path, svg))
    };
    pictures.into_iter().flatten().map(place).collect()
}

/// The phases of `SUITE.json`, and of each `SUITE-PART.json`: a small machine may measure some in runs of their own.
fn reports_of(suite: &str, folder: &Path) -> anyhow::Result<Findings> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        names.extend(name.strip_suffix(".json").map(str::to_owned));
    }
    names.retain(|name| name.split('-').next() == Some(suite));
    // So that 500 comes before 1000.
    names.sort_by_key(|name| (name.len(), name.clone()));
    let mut all = Findings::default();
    for name in names {
        let path = folder.join(name + ".json");
        let report = Report::read(&path)?;
        if let Some(why) = report.findings.broken_off {
            anyhow::bail!("{} is of a run that broke off: {why}", path.display());
        }
        all.phases.extend(report.findings.phases);
    }
    Ok(all)
}

/// Finds the last phase whose name contains `name`. The largest cluster comes last.
fn last_of(findings: &Findings, name: &str) -> Option<(String, Vec<Series>)> {
    let mut phases = findings.phases.iter().rev();
    let phase = phases.find(|phase| phase.name.contains(name))?;
    Some((phase.name.clone(), phase.series.clone()))
}

fn detection_times(findings: &Findings) -> Option<Picture> {
    // Larger clusters have fewer crashes to plot.
    let detection = last_of(findings, "5000 simulated nodes lose power");
    detection.map(|(title, lines)| Picture {
        name: "detection",
        title,
        x: "seconds until the node is marked, or until foca's first Down",
        y: "fraction of crashes",
        legend: SeriesLabelPosition::LowerMiddle,
        lines,
    })
}

fn failed_requests(findings: &Findings) -> Option<Picture> {
    last_of(findings, "lose power").map(|(_, lines)| Picture {
        name: "requests",
        title: "Failed requests after one of six nodes loses power".to_owned(),
        x: "seconds after the power loss",
        y: "failed requests, at 10 requests a second",
        legend: SeriesLabelPosition::UpperLeft,
        lines,
    })
}

impl Picture {
    fn draw(&self) -> anyhow::Result<String> {
        let mut svg = String::new();
        let points = || self.lines.iter().flat_map(|line| &line.points);
        let x_max = points().map(|(x, _)| *x).fold(f64::MIN_POSITIVE, f64::max);
        let y_max = points().map(|(_, y)| *y).fold(f64::MIN_POSITIVE, f64::max);
        let label = |value: &f64| ((value * 1_000.0).round() / 1_000.0).to_string();
        {
            let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
            area.fill(&WHITE)?;
            let mut chart = ChartBuilder::on(&area)
                .caption(&self.title, ("sans-serif", 18))
                .margin(14)
                .x_label_area_size(42)
                .y_label_area_size(64)
                .build_cartesian_2d(0.0..x_max * 1.05, 0.0..y_max * 1.05)?;
            chart
                .configure_mesh()
                .x_desc(self.x)
                .y_desc(self.y)
                .x_label_formatter(&label)
                .y_label_formatter(&label)
                .light_line_style(WHITE)
                .draw()?;
            let measured = self.lines.iter().filter(|line| !line.points.is_empty());
            for (line, colour) in measured.zip(COLOURS.iter().cycle()) {
                let style = colour.stroke_width(LINE_PIXELS);
                chart
                    .draw_series(LineSeries::new(line.points.iter().copied(), style))?
                    .label(&line.name)
                    .legend(move |(x, y)| PathElement::new(vec![(x, y), (x + 18, y)], style));
            }
            chart
                .configure_series_labels()
                .position(self.legend.clone())
                .background_style(WHITE.mix(0.8))
                .border_style(BLACK.mix(0.3))
                .draw()?;
            area.present()?;
        }
        Ok(svg)
    }
}
