//! Limits the threads that are *stalled*: blocked by a request that meets a wait for the disk in
//! the middle of its work.
//!
//! The store announces such a wait, and the thread then hands its other tasks to another one. That
//! frees the runtime but not the task, which may serve a whole stream of requests. A disk that takes
//! no writes would so block a thread for each connection. Therefore, while a few threads are
//! stalled, further writes wait before they begin, which needs no thread.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use dynamokv_serve::in_place::block_in_place;
use dynamokv_storage::waiting;
use tokio::sync::Notify;

use super::{has_turn, has_worker_threads, with_turn};

/// Writes wait while so many threads are stalled.
pub(super) const STALLED_MAX: usize = 2;

/// Number of stalled threads. It is global: the hook does not know its node, and the nodes of a
/// process share their threads.
static STALLED: AtomicUsize = AtomicUsize::new(0);
static RELIEVED: Notify = Notify::const_new();

/// Makes all engines of the process leave the runtime's worker threads before they wait for a disk.
pub(crate) fn hook_storage() {
    waiting::set_hook(leave_runtime);
}

pub(super) fn are_too_many() -> bool {
    STALLED.load(SeqCst) >= STALLED_MAX
}

pub(super) async fn until_few() {
    loop {
        // Created before the check, so that a wake-up in between is not missed.
        let relieved = RELIEVED.notified();
        if !are_too_many() {
            return;
        }
        relieved.await;
    }
}

/// Runs `work` after handing the other tasks of this thread to another. Where that is impossible
/// or done already, it leaves `work` to the caller.
fn leave_runtime(work: &mut dyn FnMut()) {
    thread_local!(static IS_LOCAL_SET: Cell<bool> = const { Cell::new(false) });
    // A `LocalSet` is detected by catching a panic, which is impossible if panics abort.
    if cfg!(panic = "abort") || has_turn() || !has_worker_threads() || IS_LOCAL_SET.get() {
        return;
    }

    let mut has_begun = false;
    STALLED.fetch_add(1, SeqCst);
    let left = catch_unwind(AssertUnwindSafe(|| {
        block_in_place(|| {
            has_begun = true;
            with_turn(work);
        });
    }));
    if STALLED.fetch_sub(1, SeqCst) == STALLED_MAX {
        RELIEVED.notify_waiters();
    }

    match left {
        Ok(()) => {}
        Err(panic) if has_begun => resume_unwind(panic),
        // A program may call its node from a `LocalSet`, which tokio reveals only by this panic.
        Err(_) => IS_LOCAL_SET.set(true),
    }
}
