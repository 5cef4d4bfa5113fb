//! Writes the table as a page of the reference.

use std::fs;
use std::path::Path;

use super::data::Data;
use super::doors::Door;
use super::events::Event;
use super::refusals::{self, Refusal};

const INTRODUCTION: &str = "\
# Features by kind of data

This table shows what works with each kind of data. A number refers to the reason below the table.
What is refused changes nothing.

A *Redis collection* is a hash, set, sorted set or list in a linearizable keyspace, and a *Redis
string* is a string in a keyspace with siblings. To *delete by type* is to remove an item, member,
field or counter by the calls of its own type.
";

const METHOD: &str = "\
The test in `crates/cli/tests/commands/pairs` generates this page. It checks each cell on three
nodes, through each of these interfaces:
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
        Data::ALL.iter().map(|data| data.link().to_owned()),
    );
    table += &row("---", Data::ALL.iter().map(|_| "---".to_owned()));
    for &event in Event::ALL {
        let cells = Data::ALL.iter().map(|&data| cell(data, event, &mut notes));
        table += &row(event.link(), cells);
    }

    let notes = (1..)
        .zip(notes)
        .map(|(number, note)| format!("{number}. {}\n", note.reason));
    let doors = String::from_iter(Door::ALL.iter().map(|door| format!("- {}\n", door.link())));
    [
        INTRODUCTION,
        &table,
        &String::from_iter(notes),
        METHOD,
        &doors,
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
            working.push(door.to_string());
            continue;
        };

        if !notes.contains(&refusal) {
            notes.push(refusal);
        }
        refusing.push(door.to_string());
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

fn row(first: &str, others: impl IntoIterator<Item = String>) -> String {
    format!("| {first} | {} |\n", Vec::from_iter(others).join(" | "))
}
