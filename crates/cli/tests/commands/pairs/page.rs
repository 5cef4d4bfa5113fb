//! Writes the refused cells as a page of the reference, with one row for each reason.

use std::fs;
use std::path::Path;

use super::data::Data;
use super::doors::Door;
use super::events::Event;
use super::refusals::{self, Refusal};

const INTRODUCTION: &str = "\
# Features by kind of data

Every feature works with every kind of data and through every interface, except in the cases below.
What is refused changes nothing.

A *Redis collection* is a hash, set, sorted set or list in a linearizable keyspace, and a *Redis
string* is a string in a keyspace with siblings. To *delete by type* is to remove an item, member,
field or counter by the calls of its own type.

## What does not work

| Kind of data | Feature | Interface | Reason |
|---|---|---|---|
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

/// A cell that does not work.
struct Refused {
    data: Data,
    event: Event,
    door: Door,
    refusal: Refusal,
}

fn page() -> String {
    let refused = refused_cells();
    let mut page = INTRODUCTION.to_owned();
    for refusal in distinct(refused.iter().map(|cell| cell.refusal)) {
        page += &row(refusal, &refused);
    }
    page
}

fn refused_cells() -> Vec<Refused> {
    let mut refused = Vec::new();
    for &event in Event::ALL {
        for &data in Data::ALL {
            for &door in Door::ALL {
                refused.extend(refusals::of(data, event, door).map(|refusal| Refused {
                    data,
                    event,
                    door,
                    refusal,
                }));
            }
        }
    }
    refused
}

/// Sums up the cells that have this refusal.
fn row(refusal: Refusal, refused: &[Refused]) -> String {
    let cells = Vec::from_iter(refused.iter().filter(|cell| cell.refusal == refusal));
    let data = distinct(cells.iter().map(|cell| cell.data));
    let events = distinct(cells.iter().map(|cell| cell.event));
    let doors = distinct(cells.iter().map(|cell| cell.door));

    // A reader takes the row for every combination of its three lists.
    assert_eq!(
        cells.len(),
        data.len() * events.len() * doors.len(),
        "the row of {refusal:?} would name cells that lack it; split the refusal"
    );

    format!(
        "| {} | {} | {} | {} |\n",
        links(&data, Data::ALL, Data::link),
        links(&events, Event::ALL, Event::link),
        links(&doors, Door::ALL, Door::link),
        refusal.reason
    )
}

/// Returns each value once, in the order of their first appearance.
fn distinct<T: PartialEq>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for value in values {
        if !found.contains(&value) {
            found.push(value);
        }
    }
    found
}

/// Returns the cell for the chosen values, each with a link to its definition.
fn links<T: Copy + PartialEq>(chosen: &[T], all: &[T], link: fn(T) -> &'static str) -> String {
    let others = Vec::from_iter(all.iter().copied().filter(|each| !chosen.contains(each)));
    match others[..] {
        [] => "all".to_owned(),
        [other] => format!("all but {}", link(other)),
        _ => Vec::from_iter(chosen.iter().copied().map(link)).join(", "),
    }
}
