//! Simulates clusters in virtual time. It measures how fast gossiped values spread, how soon a
//! crash is noticed, how often live nodes are marked as down, and the traffic.
//!
//! ```sh
//! cargo run --release -p dynamokv-gossip-core --example simulate -- --nodes 10,100,1000
//! ```
#![allow(unreachable_pub, clippy::unwrap_used, clippy::expect_used)]

mod options;
mod report;
mod scenarios;
#[allow(dead_code)] // The tests use more of it.
#[path = "../../tests/gossip_core/support/mod.rs"]
mod support;
mod world;

fn main() {
    match options::Options::parse(std::env::args().skip(1)) {
        Ok(options) => print!("{}", report::Report::of(&options).table()),
        Err(problem) => {
            eprintln!("{problem}\n{}", options::USAGE);
            std::process::exit(2);
        }
    }
}
