//! The output of `dynamokv bench`: the results of its runs, with a comparison.

use std::fmt::Write as _;

use dynamokv_loadgen::{Difference, Ratio, Results, RunResult};
use serde::Serialize;

use super::counted;
use crate::output::{Ink, Tone, View, lines};

/// The results of the runs, with a comparison.
#[derive(Debug, Serialize)]
pub(crate) struct Load {
    #[serde(flatten)]
    pub(crate) results: Results,
    /// Compared with the results given by `--compare`.
    pub(crate) compared: Option<Vec<Difference>>,
}

impl View for Load {
    fn human(&self, ink: Ink) -> String {
        let columns = [
            "RUN", "ACTION", "OPS/S", "MEAN", "50 %", "90 %", "99 %", "99.9 %", "99.99 %", "MAX",
        ];
        let mut table = ink.table(&columns);

        for run in &self.results.runs {
            for result in &run.actions {
                let latency = &result.latency;
                let quantiles = latency.quantiles_us();
                let mut row = vec![
                    ink.cell(Tone::Plain, &run.name),
                    ink.cell(Tone::Plain, result.action.name()),
                    ink.cell(Tone::Good, format!("{:.0}", result.throughput)),
                    ink.cell(Tone::Plain, milliseconds(latency.mean_us)),
                ];
                row.extend(quantiles.map(|us| ink.cell(Tone::Plain, milliseconds(us as f64))));
                table.add_row(row);
            }
        }

        let mut text = lines(table);
        text.push_str("(latencies in milliseconds)\n");
        for run in &self.results.runs {
            remarks(run, &mut text, ink);
        }

        if let Some(compared) = &self.compared {
            text.push('\n');
            text.push_str(&comparison(compared, ink));
        }
        text
    }
}

/// Notes on a run: failures, CPU time and other limits of the measurement.
fn remarks(run: &RunResult, text: &mut String, ink: Ink) {
    let mut note = |tone, line: String| {
        let _ = writeln!(
            text,
            "{}",
            ink.paint(tone, &format!("{}: {line}", run.name))
        );
    };

    for failure in &run.failures {
        let count = counted(failure.count, "request", "requests");
        note(
            Tone::Bad,
            format!("{count} {}, such as: {}", failure.kind, failure.example),
        );
    }

    if let Some(cpu) = &run.cpu
        && let Some(servers) = cpu.servers_ms_per_operation
        && let Some(load_tool) = cpu.load_tool_ms_per_operation
    {
        let processes = counted(cpu.servers_s.len() as u64, "process", "processes");
        note(
            Tone::Plain,
            format!(
                "CPU time per request: {servers:.3} ms in {processes}, {load_tool:.3} ms in the load generator"
            ),
        );
    }

    if run.unsent > 0 {
        let count = counted(run.unsent, "request", "requests");
        note(
            Tone::Bad,
            format!("{count} not sent: the rate exceeds the capacity of the cluster"),
        );
    }

    if run.missing > 0 {
        note(
            Tone::Warn,
            format!(
                "{} for missing records",
                counted(run.missing, "request", "requests")
            ),
        );
    }

    if run.values_max > 1 {
        note(
            Tone::Warn,
            format!("up to {} siblings of a key", run.values_max),
        );
    }

    if run.lag.p99_us >= LAG_US {
        let lag = milliseconds(run.lag.p99_us as f64);
        note(
            Tone::Warn,
            format!(
                "1 % of the requests started at least {lag} ms late; their latency includes the delay"
            ),
        );
    }
}

fn comparison(compared: &[Difference], ink: Ink) -> String {
    if compared.is_empty() {
        return "no run has the same name as one of the compared results\n".to_owned();
    }
    let mut table = ink.table(&["RUN", "ACTION", "OPS/S", "50 %", "99 %", "99.9 %"]);
    for difference in compared {
        table.add_row([
            ink.cell(Tone::Plain, &difference.run),
            ink.cell(Tone::Plain, difference.action.name()),
            change(difference.throughput, true, ink),
            change(difference.p50_us, false, ink),
            change(difference.p99_us, false, ink),
            change(difference.p99_9_us, false, ink),
        ]);
    }
    lines(table) + "(change relative to the given results)\n"
}

fn change(ratio: Ratio, more_is_better: bool, ink: Ink) -> comfy_table::Cell {
    let Some(ratio) = ratio.ratio else {
        return ink.cell(Tone::Dim, "-");
    };
    let percent = (ratio - 1.0) * 100.0;
    let tone = match percent {
        percent if percent.abs() < NOISE_PERCENT => Tone::Plain,
        percent if (percent > 0.0) == more_is_better => Tone::Good,
        _ => Tone::Bad,
    };
    ink.cell(tone, format!("{percent:+.1} %"))
}

fn milliseconds(us: f64) -> String {
    format!("{:.2}", us / 1_000.0)
}

/// Smaller differences are not coloured.
const NOISE_PERCENT: f64 = 5.0;
/// Delay in microseconds from which a note is shown.
const LAG_US: u64 = 1_000;
