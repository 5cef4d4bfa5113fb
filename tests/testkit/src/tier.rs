//! The sizes of tests that are slow by nature.
//!
//! Crates that must not depend on the test kit have a link to this file.

use std::env::var_os;
use std::fs::File;
use std::io::Write;

/// Returns `small` in the first tier of tests, and `full` in the second.
///
/// Call it on the test's own thread. That has the name of the test, by which `make test-sizes`
/// learns what to run again.
#[allow(unreachable_pub)] // Only the test kit exports it.
#[allow(clippy::unwrap_used)] // What fails here fails a test.
pub fn by_tier<T>(small: T, full: T) -> T {
    if var_os("FULL_SIZE").is_some() {
        return full;
    }

    if let Some(list) = var_os("SIZED_TESTS") {
        let line = format!("{}\n", std::thread::current().name().unwrap());
        let mut list = File::options().append(true).open(list).unwrap();
        list.write_all(line.as_bytes()).unwrap();
    }
    small
}
