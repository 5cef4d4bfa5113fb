//! Shows how far a long command has come: a bar on a terminal, and else a line now and then.

use std::cell::Cell;
use std::io::{IsTerminal, stderr};
use std::time::{Duration, Instant};

use indicatif::{HumanCount, ProgressBar, ProgressFinish, ProgressStyle};

use crate::output::{Format, Screen, note};

const LINE_EVERY: Duration = Duration::from_secs(10);
/// The length of the bar, to which the share of the work is scaled.
const STEPS: u64 = 1_000;

/// The display of a command's progress. The bar disappears when this is dropped.
pub(crate) struct Progress {
    pub(crate) doing: &'static str,
    bar: Option<ProgressBar>,
    /// When the last line was printed; `None` if no lines are.
    told: Cell<Option<Instant>>,
    records: Cell<u64>,
}

impl Progress {
    pub(crate) fn new(doing: &'static str, screen: &Screen) -> Self {
        let is_for_people = screen.format == Format::Table;
        let bar = (is_for_people && stderr().is_terminal()).then(|| {
            let style = ProgressStyle::with_template("{msg} {wide_bar} {elapsed}");
            let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
            ProgressBar::new(STEPS)
                .with_style(style)
                .with_finish(ProgressFinish::AndClear)
        });
        Self {
            doing,
            told: Cell::new((is_for_people && bar.is_none()).then(Instant::now)),
            bar,
            records: Cell::new(0),
        }
    }

    /// Counts further records. `share` is the part of the work that is done, if that is known.
    pub(crate) fn advance(&self, records: usize, share: Option<f64>) {
        self.records.set(self.records.get() + records as u64);
        let line = || {
            let percent = share.map(|share| format!("{:.0} %", share * 100.0));
            let records = Some(self.records.get()).filter(|records| *records > 0);
            let records = records.map(|records| match records {
                1 => "1 record".to_owned(),
                _ => format!("{} records", HumanCount(records)),
            });
            let parts: Vec<String> = percent.into_iter().chain(records).collect();
            format!("{}: {}", self.doing, parts.join(", "))
        };
        if let Some(bar) = &self.bar {
            bar.set_position((share.unwrap_or(0.0) * STEPS as f64) as u64);
            bar.set_message(line());
        } else if self
            .told
            .get()
            .is_some_and(|told| told.elapsed() >= LINE_EVERY)
        {
            self.told.set(Some(Instant::now()));
            note(&line());
        }
    }
}
