//! The sizes of tests that are slow by nature.
//!
//! Crates that must not depend on the test kit have a link to this file.

/// Returns `small` in the first tier of tests, and `full` in the second.
#[allow(unreachable_pub)] // Only the test kit exports it.
pub fn by_tier<T>(small: T, full: T) -> T {
    match std::env::var_os("DYNAMOKV_FULL_SIZE") {
        Some(_) => full,
        None => small,
    }
}
