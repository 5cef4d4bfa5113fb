//! Renders benchmark results as a self-contained HTML page. An *action* is a kind of operation,
//! such as a read or an update.

use std::fmt::Write as _;

use html_escape::encode_text as escape;

use crate::chart::{Axis, Chart, Line};
use crate::mix::Action;
use crate::results::{ActionResult, Results, RunResult};

/// Returns a page with a table of all runs, latency by throughput, latency by percentile of each
/// action, and charts over time. Runs of the same name in `before` are drawn dashed.
pub fn html(results: &Results, before: Option<&Results>) -> String {
    let mut page = String::from(HEAD);
    for (name, value) in &results.about {
        let _ = writeln!(page, "<p><b>{}</b> {}</p>", escape(name), escape(value));
    }
    table(&mut page, results);

    page.push_str("<div class=\"charts\">\n");
    for chart in charts(results, before) {
        // A chart that fails is replaced by its error, so that the figures of a long run are not
        // lost.
        let failed = |error| escape(&format!("{}: {error}", chart.title)).into_owned();
        page.push_str(&chart.svg().unwrap_or_else(failed));
    }
    page.push_str("</div></body></html>\n");
    page
}

fn charts(results: &Results, before: Option<&Results>) -> Vec<Chart<'static>> {
    let mut charts = Vec::new();
    if results.runs.len() > 1 {
        charts.push(by_throughput(results, before));
    }
    for action in Action::ALL {
        if results.runs.iter().any(|run| run.of(action).is_some()) {
            charts.push(by_percentile(results, before, action));
        }
    }

    charts.push(over_time(
        "Throughput over time",
        "actions a second",
        results,
        |run, window| window.operations as f64 / run.window_s,
    ));
    charts.push(over_time(
        "99th percentile over time",
        "latency in ms",
        results,
        |_, window| window.p99_us as f64 / 1_000.0,
    ));
    charts
}

fn table(page: &mut String, results: &Results) {
    page.push_str("<table><tr><th>run</th><th>action</th><th>a second</th><th>mean ms</th><th>50 %</th><th>90 %</th><th>99 %</th><th>99.9 %</th><th>99.99 %</th><th>max</th><th>failed</th><th>unsent</th></tr>\n");
    for run in &results.runs {
        for result in &run.actions {
            let latency = &result.latency;
            let _ = write!(
                page,
                "<tr><td>{}</td><td>{}</td>",
                escape(&run.name),
                result.action.name()
            );
            let _ = write!(
                page,
                "<td>{:.0}</td><td>{:.2}</td>",
                result.throughput,
                latency.mean_us / 1_000.0
            );
            for us in latency.quantiles_us() {
                let _ = write!(page, "<td>{:.2}</td>", us as f64 / 1_000.0);
            }
            let _ = writeln!(page, "<td>{}</td><td>{}</td></tr>", run.failed, run.unsent);
        }
    }
    page.push_str("</table>\n");
}

fn axis(label: &str, logarithmic: bool, write: fn(&f64) -> String) -> Axis<'_> {
    Axis {
        label,
        logarithmic,
        write,
    }
}

fn by_throughput<'a>(results: &Results, before: Option<&Results>) -> Chart<'a> {
    let mut lines = Vec::new();
    let mut colour = 0;
    for action in Action::ALL {
        for (name, quantile) in [("median", 0.5), ("99th percentile", 0.99)] {
            let mut drawn = false;
            for (results, dashed) in [(Some(results), false), (before, true)] {
                let runs = results.map_or(&[][..], |results| &results.runs);
                let of: Vec<(&RunResult, &ActionResult)> = runs
                    .iter()
                    .filter_map(|run| Some((run, run.of(action)?)))
                    .collect();
                if of.is_empty() {
                    continue;
                }
                drawn = true;
                let at = |result: &ActionResult| {
                    let us = if quantile < 0.9 {
                        result.latency.p50_us
                    } else {
                        result.latency.p99_us
                    };
                    (result.throughput, milliseconds(us))
                };
                lines.push(Line {
                    name: format!(
                        "{}, {name}{}",
                        action.name(),
                        if dashed { ", before" } else { "" }
                    ),
                    colour,
                    dashed,
                    marks: (!dashed).then(|| of.iter().map(|(run, _)| run.name.clone()).collect()),
                    points: of.iter().map(|(_, result)| at(result)).collect(),
                });
            }
            colour += usize::from(drawn);
        }
    }
    Chart {
        title: "Latency by throughput",
        x: axis("actions a second", false, plain),
        y: axis("latency in ms", true, plain),
        lines,
    }
}

fn by_percentile<'a>(results: &Results, before: Option<&Results>, action: Action) -> Chart<'a> {
    let mut lines = Vec::new();
    for (colour, run) in results.runs.iter().enumerate() {
        let old = before.and_then(|before| before.run(&run.name));
        for (run, dashed) in [(Some(run), false), (old, true)] {
            let Some((run, result)) = run.and_then(|run| Some((run, run.of(action)?))) else {
                continue;
            };
            lines.push(Line {
                name: format!("{}{}", run.name, if dashed { ", before" } else { "" }),
                colour,
                dashed,
                marks: None,
                points: curve(result),
            });
        }
    }
    Chart {
        title: match action {
            Action::Read => "Read: latency by percentile",
            Action::Update => "Update: latency by percentile",
            Action::Insert => "Insert: latency by percentile",
            Action::ReadModifyWrite => "Read-modify-write: latency by percentile",
            Action::Delete => "Delete: latency by percentile",
        },
        x: axis("percentile", true, percentile),
        y: axis("latency in ms", true, plain),
        lines,
    }
}

/// Converts a quantile to 1 / (1 - quantile), so that each further nine has the same width. The
/// last point is limited by the number of samples.
fn curve(result: &ActionResult) -> Vec<(f64, f64)> {
    let most = result.latency.count.max(1) as f64;
    let points = result.latency.curve.iter();
    points
        .map(|(quantile, us)| ((1.0 - quantile).recip().min(most), milliseconds(*us)))
        .collect()
}

fn over_time<'a>(
    title: &'a str,
    label: &'a str,
    results: &Results,
    value: impl Fn(&RunResult, &crate::results::Window) -> f64,
) -> Chart<'a> {
    let lines = results.runs.iter().enumerate().map(|(colour, run)| Line {
        name: run.name.clone(),
        colour,
        dashed: false,
        marks: None,
        points: run
            .timeline
            .iter()
            .map(|window| (window.at_s, value(run, window)))
            .collect(),
    });
    Chart {
        title,
        x: axis("seconds after the warm-up", false, plain),
        y: axis(label, false, plain),
        lines: lines.collect(),
    }
}

/// At least 1 µs, because a logarithmic scale has no 0.
fn milliseconds(us: u64) -> f64 {
    us.max(1) as f64 / 1_000.0
}

/// Rounds away what the arithmetic of the scale has added, as in 0.30000000000000004.
fn plain(value: &f64) -> String {
    (*value as f32).to_string()
}

/// Labels a position of 1 / (1 - quantile) as a percentile: 1000 is `99.9 %`.
fn percentile(odds: &f64) -> String {
    let digits = odds.log10().round().max(0.0) as usize;
    let digits = digits.saturating_sub(2);
    format!("{:.digits$} %", (1.0 - odds.recip()) * 100.0)
}

const HEAD: &str = r#"<!DOCTYPE html>
<html lang="en"><head><meta charset="utf-8"><title>Load</title><style>
:root { --ink: #222; --paper: #fff; --grid: #ddd }
@media (prefers-color-scheme: dark) { :root { --ink: #ddd; --paper: #181818; --grid: #3a3a3a } }
body { font: 14px/1.5 system-ui, sans-serif; color: var(--ink); background: var(--paper); max-width: 1500px; margin: 2em auto; padding: 0 1em }
p { margin: 0 } table { border-collapse: collapse; margin: 1.5em 0 }
th, td { padding: 2px 12px; text-align: right; border-bottom: 1px solid var(--grid) } td:nth-child(-n+2), th:nth-child(-n+2) { text-align: left }
.charts { display: flex; flex-wrap: wrap; gap: 1em; align-items: start } svg { max-width: 100%; height: auto }
svg text { fill: var(--ink) }
</style></head><body><h1>Load</h1>
"#;
