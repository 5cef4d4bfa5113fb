//! `dynamokv watch`: prints the state of a key, and again after each change. The state can be its
//! values, a range of its items, or its counter, set or map.

use std::sync::Once;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_client::{Client, ElementPage, ItemPage, ItemRange, Reason, Versions, Watch};
use tokio::time::timeout;

use super::client::{names, object};
use super::data::{DEGRADED_READ, PAGE_ITEMS};
use super::failure::failure;
use super::{crdt, printed};
use crate::args::{WatchArgs, WatchType};
use crate::content::Content;
use crate::error::{Error, Result};
use crate::output::{Format, Screen, note};
use crate::view::crdt::{Answer, Answered, ShownElement};
use crate::view::watch::State;
use crate::view::{Item, Items, Read};

/// Interval at which a silent watch is checked for an outage.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn watch(args: &WatchArgs, screen: &Screen) -> Result<()> {
    args.check()?;
    let (client, key) = object(&args.connect, &args.quorum, &args.key).await?;
    if args.kind == WatchType::Key
        && args.key.sort.is_none()
        && let Some((kind, _)) = crdt::advice(&client, key).await
        && kind != crdt::STRING
    {
        note(&format!("the key has a {kind}: `--type {kind}` watches it"));
    }

    let key = Bytes::from(key.clone());
    let from = Bytes::from(args.from.clone().unwrap_or_default());
    let limit = args.limit.unwrap_or(PAGE_ITEMS);
    let run = Run {
        client: &client,
        args,
        screen,
        told_of_rest: Once::new(),
    };

    match args.kind {
        WatchType::Key => run.print(client.watch(key), |read| run.values(read)).await,
        WatchType::Range => {
            let range = ItemRange {
                from,
                to: args.to.clone().unwrap_or_default().into(),
                reverse: args.reverse,
            };
            let pages = client.items_of(key).watch_range(&range, limit);
            run.print(pages, |page| run.items(page)).await
        }
        WatchType::Counter => {
            let counter = client.counter(key);
            let state =
                |number| State::Number(run.answered(Answer::Number(number), counter.degraded()));
            run.print(counter.watch(), state).await
        }
        WatchType::Set => {
            let pages = client.set(key).watch(from, limit);
            run.print(pages, |page| run.elements(page, Answer::Members))
                .await
        }
        WatchType::Map => {
            let pages = client.map(key).watch(from, limit);
            run.print(pages, |page| run.elements(page, Answer::Fields))
                .await
        }
    }
}

/// One command in progress.
struct Run<'a> {
    client: &'a Client,
    args: &'a WatchArgs,
    screen: &'a Screen,
    told_of_rest: Once,
}

impl Run<'_> {
    async fn print<S>(&self, mut watch: Watch<S>, view: impl Fn(S) -> State) -> Result<()> {
        for _ in 0..self.args.count.unwrap_or(u64::MAX) {
            let Some(state) = next_telling_outages(&mut watch).await else {
                break;
            };
            let state = state.map_err(|error| self.failure(&error))?;
            printed(self.screen.show_in_series(&view(state)))?;
        }
        Ok(())
    }

    fn failure(&self, error: &dynamokv_client::Error) -> Error {
        let key = self.args.key.key.to_string();
        let hint = match error.details().map(|details| details.reason) {
            Some(Reason::FeatureOff) => "`dynamokv status --all` shows the release of each node",
            Some(Reason::WrongType) => "name the type of the key with --type",
            _ => return failure(&key, error),
        };
        Error::Refused(format!("{key}: {error}")).with_hint(hint)
    }

    fn values(&self, read: Versions) -> State {
        self.warn_if_degraded(read.degraded);

        let state = if read.is_empty() {
            State::Absent
        } else {
            State::Values
        };
        let keyspace = self.client.keyspace();
        state(Read::new(
            keyspace,
            &self.args.key,
            read,
            names(self.client),
        ))
    }

    fn items(&self, page: ItemPage) -> State {
        self.warn_if_degraded(page.degraded);
        self.warn_of_rest(page.rest.is_some());

        let key = self.args.key.key.as_bytes();
        let items = page.items.into_iter().map(Item::from).collect();
        State::Items(Items::new(
            self.client.keyspace(),
            key,
            items,
            page.degraded,
        ))
    }

    fn elements(&self, page: ElementPage, answer: fn(Vec<ShownElement>) -> Answer) -> State {
        self.warn_of_rest(page.next.is_some());

        let elements = page.elements.into_iter().map(ShownElement::from).collect();
        State::Elements(self.answered(answer(elements), page.degraded))
    }

    fn answered(&self, answer: Answer, degraded: bool) -> Answered {
        self.warn_if_degraded(degraded);

        Answered {
            keyspace: self.client.keyspace().to_owned(),
            key: Content::of(self.args.key.key.as_bytes()),
            answer,
            degraded,
        }
    }

    fn warn_if_degraded(&self, is_degraded: bool) {
        if is_degraded && self.screen.format == Format::Table {
            note(DEGRADED_READ);
        }
    }

    fn warn_of_rest(&self, has_rest: bool) {
        if has_rest && self.args.limit.is_none() {
            let warning = "warning: only the first page is watched; choose another with --from";
            self.told_of_rest.call_once(|| note(warning));
        }
    }
}

/// Waits for the next state, and warns of outages meanwhile. An outage would otherwise look like a
/// key that does not change.
async fn next_telling_outages<S>(watch: &mut Watch<S>) -> Option<dynamokv_client::Result<S>> {
    let mut has_warned = false;
    let mut was_behind = false;
    loop {
        let next = timeout(CHECK_EVERY, watch.next()).await;

        let outage = watch.outage();
        match &outage {
            Some(error) if !has_warned || (watch.is_behind() && !was_behind) => {
                note(&format!(
                    "warning: the watch is interrupted, and keeps trying: {error}"
                ));
            }
            None if has_warned => note("the watch has resumed"),
            _ => {}
        }
        has_warned = outage.is_some();
        was_behind = watch.is_behind();

        if let Ok(next) = next {
            return next;
        }
    }
}
