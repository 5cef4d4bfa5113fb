//! Limits the memory of the watches that wait in a gateway. A waiting watch takes nothing from the
//! memory budget for requests, so it needs this limit of its own.

use dynamokv_api::crdt::{Action, Crdt};
use dynamokv_api::{ErrorKind, Failure, Operation, Reason, Request, Watch};
use dynamokv_serve::{Budget, Limit};
use tokio::sync::OwnedSemaphorePermit;

/// The limit, unless the memory budget is less.
const KIB_MAX: usize = 1 << 20;
/// Estimate of the futures and timers of one watch.
const OVERHEAD_KIB: usize = 8;

/// Counts the memory of the waiting watches, one permit for each KiB. Clones share the count.
#[derive(Clone)]
pub(crate) struct Waiters(Limit);

impl Default for Waiters {
    fn default() -> Self {
        Self(Limit::new(KIB_MAX, "KiB of watches wait"))
    }
}

impl Waiters {
    /// Counts a watch until the result is dropped; `None` for any other request.
    pub(crate) fn admit(&self, request: &Request) -> Result<Option<OwnedSemaphorePermit>, Failure> {
        let Operation::Watch(watch) = &request.operation else {
            return Ok(None);
        };
        let sort = request.sort.as_deref().unwrap_or_default();
        let kib = OVERHEAD_KIB + ((request.key.len() + sort.len() + bytes_of(watch)) >> 10);

        // The size of the budget changes, so it is checked apart from the fixed limit. It is 0 if
        // the process has no memory limit.
        let max = match Budget::of_process().usage().max {
            0 => KIB_MAX,
            bytes => KIB_MAX.min(bytes >> 10),
        };
        match self.0.admit(kib) {
            Ok(permit) if self.0.usage().in_use <= max => Ok(Some(permit)),
            _ => Err(Failure::new(
                ErrorKind::Overloaded,
                Reason::TooManyWatches,
                format!(
                    "overloaded: the watches of this gateway take {max} KiB, which is the limit; \
                     retry later, or at another gateway"
                ),
            )),
        }
    }
}

fn bytes_of(watch: &Watch) -> usize {
    let of_read = match &watch.read {
        Operation::Range(range) => range.from.len() + range.to.len(),
        Operation::Crdt(Crdt { action, .. }) => match action {
            Action::Get(names) => names
                .iter()
                .map(|name| size_of_val(name) + name.len())
                .sum(),
            Action::List { from, .. } | Action::Size { from } => from.len(),
            _ => 0,
        },
        _ => 0,
    };
    watch.token.len() + of_read
}
