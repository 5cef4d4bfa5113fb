//! Writes the table as a page of the reference.

use std::fs;
use std::path::Path;

use super::data::Data;
use super::doors::Door;
use super::events::Event;
use super::refusals::{self, Refusal};

const INTRODUCTION: &str = "\
# Features by kind of data

This table shows what works with each kind of data. The test in `crates/cli/tests/commands/pairs`
checks each cell on three nodes, through each [interface](#interfaces), and generates this page.
A number refers to the reason below the table. What is refused changes nothing.
";

#[test]
fn the_reference_shows_the_table() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/features.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, page()).unwrap();
    }

    let is_current = fs::read_to_string(&path).unwrap() == page();
    assert!(
        is_current,
        "features.md is outdated; run this test with UPDATE_DOCS=1"
    );
}

fn page() -> String {
    let mut notes = Vec::new();
    let mut table = row(
        "Feature",
        Data::ALL.iter().map(|data| data.title().to_owned()),
    );
    table += &row("---", Data::ALL.iter().map(|_| "---".to_owned()));
    for &event in Event::ALL {
        let cells = Data::ALL.iter().map(|&data| cell(data, event, &mut notes));
        table += &row(event.title(), cells);
    }

    let notes = (1..)
        .zip(notes)
        .map(|(number, note)| format!("{number}. {}\n", note.reason));
    let events = Event::ALL.iter().map(|of| (of.title(), of.meaning()));
    let data = Data::ALL.iter().map(|of| (of.title(), of.meaning()));
    let doors = Door::ALL.iter().map(|of| (of.title(), of.meaning()));
    [
        INTRODUCTION.to_owned(),
        table,
        notes.collect(),
        legend("Features", "What \"yes\" means", events),
        legend("Kinds of data", "What the key holds", data),
        legend("Interfaces", "What is tested", doors),
    ]
    .join("\n")
}

/// Sums up all doors, and adds the reasons that are new to `notes`.
fn cell(data: Data, event: Event, notes: &mut Vec<Refusal>) -> String {
    let mut working = Vec::new();
    let mut refusing = Vec::new();
    let mut numbers = Vec::new();
    for &door in Door::ALL {
        let Some(refusal) = refusals::of(data, event, door) else {
            working.push(door.title());
            continue;
        };

        if !notes.contains(&refusal) {
            notes.push(refusal);
        }
        refusing.push(door.title());
        numbers.extend(notes.iter().position(|note| *note == refusal));
    }

    numbers.sort_unstable();
    numbers.dedup();
    let numbers = Vec::from_iter(numbers.iter().map(|at| (at + 1).to_string())).join(", ");
    match (working.as_slice(), refusing.as_slice()) {
        (_, []) => "yes".to_owned(),
        ([], _) => format!("**no** ({numbers})"),
        ([only], _) => format!("only {only} ({numbers})"),
        _ => format!("yes, except {} ({numbers})", refusing.join(", ")),
    }
}

fn legend<'a>(
    heading: &str,
    column: &str,
    entries: impl Iterator<Item = (&'a str, &'a str)>,
) -> String {
    let rows = String::from_iter(entries.map(|(title, meaning)| row(title, [meaning.to_owned()])));
    format!("## {heading}\n\n| Name | {column} |\n|---|---|\n{rows}")
}

fn row(first: &str, others: impl IntoIterator<Item = String>) -> String {
    format!("| {first} | {} |\n", Vec::from_iter(others).join(" | "))
}
