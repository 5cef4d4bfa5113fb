//! Tests of a conformance suite: it must fail each flawed implementation, for the right reason.
//!
//! Other crates that have a suite have a link to this file.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `suite` for each flaw, and asserts that it panics with the text beside the flaw.
pub(crate) fn assert_each_fails<F: Copy + Debug>(flaws: &[(F, &str)], suite: impl Fn(F)) {
    let wrong_verdict = |&(flaw, reason): &(F, &str)| {
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| suite(flaw))) else {
            return Some(format!("{flaw:?} passes"));
        };
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or(panic.downcast_ref().copied());
        let is_right = message.is_some_and(|message| message.contains(reason));
        (!is_right).then(|| format!("{flaw:?} fails with {message:?}, not with {reason:?}"))
    };

    let wrong: Vec<String> = flaws.iter().filter_map(wrong_verdict).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
