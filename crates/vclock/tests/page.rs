//! Compares `docs/internals/causality.md` with the output of the example. Not part of the published package,
//! which does not have that page.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;

#[allow(dead_code)] // the example's `main`
#[path = "../examples/causality.rs"]
mod causality;

#[test]
fn the_page_shows_the_output_of_the_example() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/causality.md");
    let page = fs::read_to_string(page).unwrap();
    let shown: Vec<&str> = page
        .split("```text\n")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap())
        .collect();
    let printed = causality::pictures().unwrap();
    assert_eq!(shown.len(), printed.len());
    for (shown, (title, picture)) in shown.iter().zip(&printed) {
        assert_eq!(shown, picture, "{title}");
    }
}
