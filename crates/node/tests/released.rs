//! Runs the programs that were written against each release.
//!
//! These programs are never edited: one that fails shows a break, which is undone in the crates.
//! They are one test program, so that the node is linked once.

// Later deprecations, lints and rules of format must not force an edit.
#![allow(warnings, clippy::all, clippy::restriction)]

#[rustfmt::skip]
#[path = "../../../tests/compatibility/79a60c5/programs/mod.rs"]
mod release_79a60c5;

#[rustfmt::skip]
#[path = "../../../tests/compatibility/40162e1/programs/mod.rs"]
mod release_40162e1;

#[rustfmt::skip]
#[path = "../../../tests/compatibility/ab770d1/programs/mod.rs"]
mod release_ab770d1;

#[rustfmt::skip]
#[path = "../../../tests/compatibility/1502b5c/programs/mod.rs"]
mod release_1502b5c;

#[rustfmt::skip]
#[path = "../../../tests/compatibility/a428ad8/programs/mod.rs"]
mod release_a428ad8;
