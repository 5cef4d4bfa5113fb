//! Deletes a range of items: reads it page by page, and deletes each item with the context read.
//!
//! A request that runs out of time returns the sort key at which the next one goes on.
//! `planted::is` enables a deliberate bug, in tests only.

use dynamokv_api::{Deleted, KeyspaceSettings};
use dynamokv_coordinator::{Degrade, Error, ErrorKind, Options, PutRequest};
use dynamokv_storage::{ObjectKey, State, planted};
use futures_util::StreamExt;

use super::items::{self, OnLoss, Scope};
use super::time_left::{TimeLeft, check_after_read};
use crate::base::{keyspaces, lost};
use crate::objects::ItemsRequest;
use crate::requests::data_path::DataPath;

/// Deletes in one batch. They share messages and syncs.
const AT_ONCE: usize = 256;

/// Deletes until the range ends, half of the time has passed, or a read or a delete fails. The other
/// half is for the deletes in progress.
///
/// # Errors
/// As for a read or a delete, if no item was deleted. Otherwise the next request meets the cause.
pub(super) async fn run(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut read: ItemsRequest,
    options: Options,
    deadline_ms: Option<u64>,
) -> Result<Deleted, Error> {
    let time = TimeLeft::of(core, &options);
    let deletion = Deletion {
        core,
        options,
        time,
    };
    let mut count = 0;
    loop {
        let page = match deletion.time.limit(read.options) {
            Ok(options) => {
                read.options = options;
                let scope = Scope::Items(OnLoss::List);
                items::page(core, read.clone(), keyspace, Degrade::Never, scope).await
            }
            Err(late) => Err(late),
        };
        // A read after the deadline may have seen later writes, which must not be deleted.
        let page = page.and_then(|page| check_after_read(core, deadline_ms).map(|()| page));
        let page = match page {
            Ok(read) => read.page,
            Err(error) if count == 0 => return Err(error),
            Err(_) => break,
        };
        let done = deletion.delete_all(page.items).await;
        count += done.count;
        if let Some(error) = done.failure.filter(|_| count == 0) {
            return Err(error);
        }
        if let Some(left) = done.first_left {
            read.range.from = left.sort().cloned().unwrap_or_default();
            break;
        }
        let Some(rest) = page.rest else {
            return Ok(Deleted::new(count, None));
        };
        read.range = rest;
        if deletion.time.is_half_over() {
            break;
        }
    }
    Ok(Deleted::new(count, Some(read.range.from)))
}

struct Deletion<'a> {
    core: &'a DataPath,
    options: Options,
    time: TimeLeft<'a>,
}

/// The outcome of the deletes of a page.
#[derive(Default)]
struct Done {
    count: u64,
    /// The first item that may still be there.
    first_left: Option<ObjectKey>,
    failure: Option<Error>,
}

impl Deletion<'_> {
    /// Deletes the first items in any case, so that each request makes progress.
    async fn delete_all(&self, items: Vec<(ObjectKey, State)>) -> Done {
        let mut done = Done::default();
        let mut items = items.into_iter();
        while done.first_left.is_none() && items.len() > 0 {
            let some = Vec::from_iter(items.by_ref().take(AT_ONCE));
            let outcomes = self.delete(&some).await;
            for ((key, _), outcome) in some.into_iter().zip(outcomes) {
                done.note(key, outcome);
            }

            if self.time.is_half_over() {
                done.first_left = done.first_left.or(items.next().map(|(key, _)| key));
            }
        }
        done
    }

    /// Deletes items as one batch, and returns their outcomes in their order.
    async fn delete(&self, items: &[(ObjectKey, State)]) -> Vec<Result<(), Error>> {
        let options = match self.admit().await {
            Ok(options) => options,
            Err(late) => return vec![Err(late); items.len()],
        };

        let deletes = items.iter().map(|(key, state)| {
            let request = PutRequest {
                key: key.clone(),
                value: None,
                content_type: None,
                context: match state.context() {
                    // An item whose copies are all damaged has no context, but a delete needs one.
                    context if context.is_empty() => lost::context(self.core.me),
                    context => context.clone(),
                },
                return_values: false,
                idempotency_key: None,
                options,
            };
            // Where the last writer wins, the tombstone gets the time of the values that were read,
            // so that it removes no later write.
            let write_options = keyspaces::in_place(state, &request.context);
            (request, write_options)
        });

        let mut outcomes = vec![Err(Error::Interrupted); items.len()];
        let mut replies = self.core.coordinator.write_all(deletes);
        while let Some((at, reply)) = replies.next().await {
            outcomes[at] = reply.map(drop);
        }
        outcomes
    }

    /// Waits until the disk takes writes, and returns the options for the time that is left.
    async fn admit(&self) -> Result<Options, Error> {
        let mut options = self.time.limit(self.options)?;
        self.core.admit_write(&mut options).await?;
        Ok(options)
    }
}

impl Done {
    fn note(&mut self, key: ObjectKey, outcome: Result<(), Error>) {
        let Err(error) = outcome else {
            self.count += 1;
            return;
        };
        if planted::is("failed-delete-passed") {
            return;
        }
        self.first_left.get_or_insert(key);
        // The request may say "not applied" only if no delete was.
        if self.failure.is_none() || error.kind() == ErrorKind::Unknown {
            self.failure = Some(error);
        }
    }
}
