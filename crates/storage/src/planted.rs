//! The switch for deliberate bugs, by which a test proves that its checks would catch them.
//!
//! A bug has an effect only with the feature `planted-bugs`, and only on the thread that planted it.

use std::cell::Cell;

thread_local! {
    static PLANTED: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Runs `work` with the bug of this name planted on this thread. Restores the previous bug
/// afterwards, even after a panic.
pub fn with<R>(bug: Option<&'static str>, work: impl FnOnce() -> R) -> R {
    struct Restore(Option<&'static str>);

    impl Drop for Restore {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }

    let _restore = Restore(PLANTED.replace(bug));
    work()
}

/// Returns whether the bug of this name is planted on this thread. Without the feature
/// `planted-bugs` this is `false` at compile time, so that the compiler removes what depends on it.
#[must_use]
#[inline]
pub fn is(bug: &str) -> bool {
    cfg!(any(test, feature = "planted-bugs")) && PLANTED.get() == Some(bug)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_is_planted_on_one_thread_and_removed_even_after_a_panic() {
        let outcome = std::panic::catch_unwind(|| {
            with(Some("one"), || {
                assert!(is("one") && !is("other"));
                assert!(!std::thread::spawn(|| is("one")).join().unwrap());
                with(None, || assert!(!is("one")));
                assert!(is("one"));
                std::panic::resume_unwind(Box::new("as planned"));
            });
        });
        assert_eq!(outcome.unwrap_err().downcast_ref(), Some(&"as planned"));
        assert!(!is("one"));
    }
}
