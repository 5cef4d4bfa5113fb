//! Runs all scenarios for all sizes, and prints the results as one table.

use std::fmt::Write as _;
use std::time::Instant;

use crate::options::Options;
use crate::scenarios::{self, Accused, Scale, Spread};

pub struct Report {
    spreads: Vec<Row<Spread>>,
    accused: Vec<Row<Accused>>,
}

/// A scenario with the number of nodes and the loss, and its figures.
type Row<T> = (String, T);

/// A scenario: its name, the losses in percent, and the function that runs it.
type Scenario<T> = (&'static str, &'static [u64], fn(Scale) -> T);

const SPREADS: [Scenario<Spread>; 6] = [
    ("fact", &[0, 5, 20], scenarios::fact),
    ("join", &[0], scenarios::join),
    ("leave", &[0], scenarios::leave),
    ("crash", &[0, 5, 20], scenarios::crash),
    ("partition", &[0], scenarios::partition),
    ("mass-restart", &[0], scenarios::mass_restart),
];

const WATCHED: [Scenario<Accused>; 4] = [
    ("calm", &[0, 5, 20], scenarios::calm),
    ("paused", &[0], scenarios::paused),
    ("slow", &[0], scenarios::slow),
    ("rolling-upgrade", &[0], scenarios::rolling_upgrade),
];

impl Report {
    /// Runs the scenarios that the options select.
    pub fn of(options: &Options) -> Self {
        Self {
            spreads: measure(options, &SPREADS),
            accused: measure(options, &WATCHED),
        }
    }

    /// Formats the report as Markdown.
    pub fn table(&self) -> String {
        let mut text = String::new();
        if !self.spreads.is_empty() {
            text +=
                "| what | nodes | loss | 50 % | 99 % | 100 % |\n|---|---:|---:|---:|---:|---:|\n";
        }
        for (run, spread) in &self.spreads {
            let [half, most, all] = [spread.half, spread.most, spread.all].map(seconds);
            let _ = writeln!(text, "{run} {half} | {most} | {all} |");
        }
        if !self.accused.is_empty() {
            text += "\n| what | nodes | loss | falsely down | in node-hours | per 1,000 node-hours | excused | KB/s a node | of the busiest | messages/s | greatest message |\n";
            text += "|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n";
        }
        for (run, accused) in &self.accused {
            let counts = accused.counts;
            let hours = accused.node_hours;
            let _ = writeln!(
                text,
                "{run} {} | {hours:.1} | {:.2} | {} | {:.2} | {:.2} | {:.1} | {} |",
                counts.false_positives,
                counts.false_positives as f64 / hours * 1000.0,
                counts.excused_accusations,
                counts.bytes_per_node_second / 1000.0,
                counts.bytes_per_second_of_the_busiest / 1000.0,
                counts.messages_per_node_second,
                counts.message_bytes_max,
            );
        }
        text
    }
}

fn measure<T>(options: &Options, scenarios: &[Scenario<T>]) -> Vec<Row<T>> {
    let mut rows = Vec::new();
    for nodes in options.nodes.iter().copied() {
        for (scenario, losses, run) in scenarios {
            let wanted = |loss: &u64| options.wants(scenario, *loss);
            for loss_percent in losses.iter().copied().filter(wanted) {
                let start = Instant::now();
                let figures = run(Scale {
                    nodes,
                    loss_percent,
                    seed: options.seed,
                    repeats: options.repeats,
                    watch: options.watch,
                });
                eprintln!("{scenario}, {nodes} nodes: {:.1?}", start.elapsed());
                let run = format!("| {scenario} | {nodes} | {loss_percent} % |");
                rows.push((run, figures));
            }
        }
    }
    rows
}

fn seconds(time: Option<f64>) -> String {
    time.map_or("never".to_owned(), |seconds| format!("{seconds:.1}"))
}
