//! Injects faults into clusters of real processes under load, for any time, and prints a report.
//!
//! `cargo build --example node && cargo run --example chaos -- --minutes 10`. Each round injects
//! one fault into a fresh cluster. A broken promise ends the run with an explanation, and the first
//! line of each round says how to repeat it. The test `chaos` runs short rounds of the same code.
#![allow(unreachable_pub)] // The modules of one program.
#![allow(clippy::unwrap_used, clippy::expect_used)] // As in the tests that it shares them with.

#[cfg(target_os = "linux")]
mod away;
#[cfg(target_os = "linux")]
#[path = "../../tests/rocksdb/chaos/harness/mod.rs"]
mod harness;
#[cfg(target_os = "linux")]
mod long;

#[cfg(target_os = "linux")]
#[tokio::main]
async fn main() {
    let options = <long::Options as clap::Parser>::parse();
    match options.hints {
        Some(hints) => away::measure(hints).await,
        None => long::report(options).await,
    }
}

#[cfg(not(target_os = "linux"))]
fn main() {
    eprintln!("this example needs Linux: it reads /proc to find the owners of connections");
}
