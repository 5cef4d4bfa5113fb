//! The end of a process, for storage that cannot simulate it.

use std::io::{Write, stderr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::time::Duration;

use crate::engine::Engine;

const NOT_CHECKED: &str = "engine_suite has NOT checked `Engine::flush`: the engine locks its files. \
    Override `Disk::kill_and_open`, or run `directory_suite` too.\n";

/// Opens the next engine while `engine` is open, and then leaks `engine`, since its destructor may
/// write what the end of a process would lose.
///
/// If `open` panics or takes longer than `lock_wait`, it needs a lock that only that destructor
/// releases. So `engine` is dropped then, with a warning.
pub(super) fn open_beside(
    engine: Box<dyn Engine>,
    mut open: impl FnMut() -> Box<dyn Engine>,
    lock_wait: Duration,
) -> Box<dyn Engine> {
    let next = std::thread::scope(|scope| {
        let (opened, has_opened) = mpsc::channel();
        scope.spawn(move || match has_opened.recv_timeout(lock_wait) {
            Ok(()) => std::mem::forget(engine),
            Err(_) => {
                // Unlike `eprintln!`, this is shown for a test that passes.
                let _ = stderr().write_all(NOT_CHECKED.as_bytes());
                drop(engine);
            }
        });

        catch_unwind(AssertUnwindSafe(&mut open)).inspect(|_| {
            // Sending fails only if the old engine is dropped already.
            let _ = opened.send(());
        })
    });
    next.unwrap_or_else(|_| open())
}
