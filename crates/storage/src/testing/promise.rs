use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs the check of a promise. Adds the promise to a panic, which may come from the engine itself.
pub(super) fn check_promise(promise: &str, check: impl FnOnce()) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(check)) {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let detail = formatted.or(panic.downcast_ref().copied());
        panic!("broken promise: {promise}: {}", detail.unwrap_or("a panic"));
    }
}
