//! The output of `dynamokv status --all`: a row for each node, and the causes of what is wrong.
//!
//! An *outage* means that a member is down or cut off. A problem is a *symptom* if an outage or a
//! full node can explain it. All symptoms share one line, so that the causes stand out.

use std::collections::BTreeSet;

use dynamokv_console::diagnosis::Diagnosis;

use super::{Status, Statuses, line, problem_lines};
use crate::output::{Ink, Tone, lines};
use crate::view::{Unreachable, span, unreachable_lines, utc, yes_no};

const COLUMNS: [&str; 9] = [
    "NAME", "NODE", "ADDRESS", "STATUS", "READY", "LIVE", "UP FOR", "HINTS", "RELEASE",
];

type Row = Vec<(Tone, String)>;

impl Statuses {
    pub(super) fn overview(&self, diagnosis: &Diagnosis, ink: Ink) -> String {
        let mut rows: Vec<Row> = self.nodes.iter().map(row).collect();
        let missing = self.unreachable.iter();
        rows.extend(missing.map(|node| row_without_answer(node, diagnosis)));
        // Nodes that have not answered are sorted in among the others, by name.
        rows.sort_by(|one, other| one[0].1.cmp(&other[0].1));

        let mut table = ink.table(&COLUMNS);
        for row in rows {
            table.add_row(row.into_iter().map(|(tone, text)| ink.cell(tone, text)));
        }

        let mut text = lines(table) + &causes(diagnosis, ink);
        if let Some(end_ms) = self.rollback_ends_ms {
            let notice = format!(
                "the time for a rollback to the last release ends at {}, when new features turn on; \
                 `dynamokv settings feature-delay-s=0` keeps them off",
                utc(end_ms)
            );
            text += &line(Tone::Warn, &notice, ink);
        }
        text + &unreachable_lines(&self.unreachable, ink)
    }
}

fn row(node: &Status) -> Row {
    vec![
        (Tone::Plain, node.name.clone()),
        (Tone::Dim, node.node.clone()),
        (Tone::Plain, node.address.clone()),
        (node.tone, node.status.to_owned()),
        (Tone::Plain, yes_no(node.ready).to_owned()),
        (
            Tone::Plain,
            format!("{}/{}", node.nodes_live, node.nodes_known),
        ),
        (Tone::Plain, span(node.uptime_ms)),
        (Tone::Plain, node.hints.to_string()),
        (Tone::Plain, node.version.clone()),
    ]
}

fn row_without_answer(node: &Unreachable, diagnosis: &Diagnosis) -> Row {
    let mut row = vec![
        (Tone::Plain, node.name.clone()),
        (Tone::Dim, node.node.clone()),
        (Tone::Plain, node.address.clone()),
        (Tone::Bad, diagnosis.state(&node.node).to_owned()),
    ];
    row.resize(COLUMNS.len(), (Tone::Dim, "-".to_owned()));
    row
}

/// Returns the outage, the other problems, and one line for all that they explain.
fn causes(diagnosis: &Diagnosis, ink: Ink) -> String {
    let mut text = String::new();
    let health = &diagnosis.health;
    if let Some(help) = health.help.as_ref().filter(|_| diagnosis.has_outage()) {
        let tone = match health.level {
            "bad" => Tone::Bad,
            _ => Tone::Warn,
        };
        text += &line(tone, &health.sentence, ink);
        text += &line(Tone::Plain, &format!("  {help}"), ink);
    }

    let mut others = String::new();
    for it in diagnosis.problems.iter().filter(|it| !it.is_symptom) {
        let what = format!("{}: {}", it.nodes.join(", "), it.what);
        others += &problem_lines(it.not_ready, &what, it.lasts_ms, &it.help, ink);
    }

    // The effects follow their cause. Without an outage, that is a full node.
    let effects = effects(diagnosis, ink);
    if diagnosis.has_outage() {
        text + &effects + &others
    } else {
        others + &effects
    }
}

/// Returns one line for all problems that the causes explain; nothing if there are none.
fn effects(diagnosis: &Diagnosis, ink: Ink) -> String {
    let symptoms = diagnosis.problems.iter().filter(|it| it.is_symptom);
    let kinds = BTreeSet::from_iter(symptoms.map(|it| it.kind.as_str()));
    if kinds.is_empty() {
        return String::new();
    }

    let kinds = Vec::from_iter(kinds).join(", ");
    let remark = format!("  likely effects, which `dynamokv status NODE` shows: {kinds}");
    line(Tone::Dim, &remark, ink)
}
