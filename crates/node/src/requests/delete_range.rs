//! Deletes a range of items: reads it page by page, and deletes each item with the context read.

use std::future::ready;

use dynamokv_api::{Deleted, KeyspaceSettings};
use dynamokv_coordinator::{Degrade, Error, ErrorKind, Options, PutRequest};
use dynamokv_storage::{ObjectKey, State, planted};
use futures_util::stream::{self, StreamExt};

use super::items::{self, OnLoss, Scope};
use super::time_left::{TimeLeft, check_after_read};
use crate::base::{keyspaces, lost};
use crate::objects::ItemsRequest;
use crate::requests::data_path::DataPath;

/// Deletes in progress at the same time. They share messages and syncs.
const AT_ONCE: usize = 64;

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
            let deletes: Vec<_> = items.by_ref().take(AT_ONCE).collect();
            let deletes = stream::iter(deletes).map(|(key, state)| self.delete(key, state));
            let noted = deletes.buffered(AT_ONCE).for_each(|(key, outcome)| {
                done.note(key, outcome);
                ready(())
            });
            noted.await;
            if self.time.is_half_over() {
                done.first_left = done.first_left.or(items.next().map(|(key, _)| key));
            }
        }
        done
    }

    async fn delete(&self, key: ObjectKey, state: State) -> (ObjectKey, Result<(), Error>) {
        let deleted = async {
            let request = PutRequest {
                key: key.clone(),
                value: None,
                content_type: None,
                context: match state.context() {
                    context if context.is_empty() => lost::context(self.core.me),
                    context => context.clone(),
                },
                return_values: false,
                idempotency_key: None,
                options: self.time.limit(self.options)?,
            };
            let terms = keyspaces::in_place(&state, &request.context);
            self.core.write(request, terms).await.map(drop)
        };
        let outcome = deleted.await;
        (key, outcome)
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
