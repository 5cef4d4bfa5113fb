//! One kind of data meets one event: a keyspace, with a key for each entrance.
//!
//! Each step of a scenario applies to all keys. A key drops out at its first refusal or wrong
//! answer. Where a door cannot write or read the data, another one prepares and checks the key.

use std::cell::OnceCell;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join_all, try_join_all};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::data::Data;
use super::doors::{Answer, Call, Entrance, Place, Site, States};
use super::events::Event;
use super::refusals;
use crate::support::{TIMEOUT, holds_within};

/// Why a key has not reached the end of its scenario.
#[derive(Debug)]
pub(crate) enum Stop {
    /// With this message, and without an effect.
    Refused(String),
    Wrong(String),
}

type Step<T = ()> = Result<T, Stop>;

pub(crate) struct Trial<'a> {
    pub(crate) data: Data,
    event: Event,
    site: &'a Site,
    keyspace: String,
    directory: TempDir,
    keys: Vec<Key<'a>>,
}

impl<'a> Trial<'a> {
    /// Resets the keyspace, and writes 1 and 2 to each key.
    pub(crate) async fn begin(
        site: &'a Site,
        data: Data,
        event: Event,
        entrances: &[Entrance],
    ) -> Self {
        let keyspace = format!("data-{}", data as u8);
        site.reset(&keyspace, data.settings()).await;

        let mut keys = Vec::new();
        for &entrance in entrances {
            let place = Place {
                data,
                keyspace: keyspace.clone(),
                key: entrance.to_string(),
            };
            keys.push(Key {
                site,
                entrance,
                place,
                stop: OnceCell::new(),
            });
        }

        for digit in [1, 2] {
            let writes = keys.iter().map(|key| site.fill(&key.place, digit));
            try_join_all(writes).await.unwrap();
        }

        Self {
            data,
            event,
            site,
            keyspace,
            directory: tempfile::tempdir().unwrap(),
            keys,
        }
    }

    /// Describes the cells whose outcome differs from the table.
    pub(crate) fn wrong_cells(self) -> Vec<String> {
        let Self { data, event, .. } = self;
        let wrong = self.keys.iter().filter_map(|key| {
            let expected = refusals::of(data, event, key.entrance.door);
            let fault = match (key.stop.get(), expected) {
                (None, None) => return None,
                (Some(Stop::Refused(said)), Some(why)) if why.is_in(said) => return None,
                (Some(Stop::Refused(said)), _) => format!("unexpected refusal: {said}"),
                (Some(Stop::Wrong(what)), _) => what.clone(),
                (None, Some(why)) => format!("works, but the table says: {}", why.reason),
            };
            Some(format!("{event:?}, {data:?}, {}: {fault}", key.entrance))
        });
        wrong.collect()
    }

    /// Takes a step with each key that has not dropped out.
    pub(crate) async fn each(&self, step: impl AsyncFn(&Key<'_>) -> Step) {
        let going = self.keys.iter().filter(|key| key.stop.get().is_none());
        join_all(going.map(async |key| {
            if let Err(stop) = step(key).await {
                key.stop.set(stop).unwrap();
            }
        }))
        .await;
    }

    /// Makes the call that is on trial. The door may refuse it.
    pub(crate) async fn call(&self, call: Call) {
        self.each(async |key| key.call(call).await.map(drop)).await;
    }

    /// Makes a call that must succeed.
    pub(crate) async fn take(&self, call: Call) {
        self.each(async |key| key.take(call).await.map(drop)).await;
    }

    /// Checks that the keys have the content of these writes.
    pub(crate) async fn hold(&self, writes: &[u8]) {
        let expected = self.data.after(writes);
        self.each(async |key| same(&key.take(Call::Read).await?, &expected))
            .await;
    }

    /// As [`hold`](Self::hold), but the read is on trial.
    pub(crate) async fn read_as(&self, writes: &[u8]) {
        let expected = self.data.after(writes);
        self.each(async |key| same(&key.call(Call::Read).await?, &expected))
            .await;
    }

    pub(crate) async fn are_listed_as(&self, types: &str) {
        self.each(async |key| same(&key.call(Call::List).await?, types))
            .await;
    }

    /// Waits until the keys have expired.
    pub(crate) async fn expire(&self) {
        self.each(async |key| key.await_expiry(&key.place).await)
            .await;
    }

    /// Runs a command of an operator. If that fails, all cells are refused.
    pub(crate) async fn operate(&self, command: &str) {
        let directory = self.directory.path().to_str().unwrap();
        let command = command.replace("KEYSPACE", &self.keyspace);
        if let Err(said) = self
            .site
            .operate(&command.replace("DIRECTORY", directory))
            .await
        {
            self.each(async |key| key.refused(said.clone()).await).await;
        }
    }

    pub(crate) async fn update(&self, flags: &str) {
        self.operate(&format!("keyspace update KEYSPACE {flags}"))
            .await;
    }
}

/// The key of one cell.
pub(crate) struct Key<'a> {
    site: &'a Site,
    entrance: Entrance,
    place: Place,
    stop: OnceCell<Stop>,
}

impl Key<'_> {
    async fn call(&self, call: Call) -> Step<String> {
        match self.site.call(self.entrance, &self.place, call).await {
            Ok(answer) => Ok(answer),
            Err(said) => self.refused(said).await,
        }
    }

    /// Makes a call that must succeed: at the key's own door, unless the table refuses it there.
    pub(crate) async fn take(&self, call: Call) -> Step<String> {
        let event = match call {
            Call::Write(_) => Event::Write,
            Call::DeleteKey => Event::DeleteKey,
            _ => Event::Read,
        };
        let answer = match refusals::of(self.place.data, event, self.entrance.door) {
            None => self.site.call(self.entrance, &self.place, call).await,
            Some(_) => self.at_home(&self.place, call).await,
        };
        answer.map_err(|said| Stop::Wrong(format!("{call:?}: {said}")))
    }

    async fn at_home(&self, place: &Place, call: Call) -> Answer {
        self.site
            .call(Entrance::home_of(place.data), place, call)
            .await
    }

    /// Ends the scenario. A refusal must have left the key as it was at first.
    async fn refused<T>(&self, said: String) -> Step<T> {
        let found = self.at_home(&self.place, Call::Read).await;
        if found != Ok(self.place.data.after(&[1, 2])) {
            return Err(Stop::Wrong(format!("{found:?} after the refusal: {said}")));
        }
        Err(Stop::Refused(said))
    }

    pub(crate) fn watch(&self) -> States<'_> {
        self.site.watch(self.entrance, &self.place)
    }

    /// Skips the states before that of these writes, since a delete of several parts is not atomic.
    pub(crate) async fn await_state(&self, watch: &mut States<'_>, writes: &[u8]) -> Step {
        let expected = self.place.data.after(writes);
        while let Ok(Some(state)) = timeout(TIMEOUT, watch.next()).await {
            if state.map_err(Stop::Refused)? == expected {
                return Ok(());
            }
        }
        Err(Stop::Wrong(format!("the watch never shows {expected:?}")))
    }

    /// Writes new keys until the quota refuses one. The nodes count their data first.
    pub(crate) async fn await_full_keyspace(&self) -> Step {
        let mut new = self.place.clone();
        let mut refusal = None;
        holds_within(TIMEOUT, async || {
            new.key.push('x');
            refusal = self
                .site
                .call(self.entrance, &new, Call::Write(1))
                .await
                .err();
            refusal.is_some()
        })
        .await;

        match refusal {
            Some(said) if said.contains("quota") => same(
                &self.at_home(&new, Call::Read).await.map_err(Stop::Wrong)?,
                "",
            ),
            Some(said) => self.refused(said).await,
            None => Err(Stop::Wrong("the quota refuses nothing".to_owned())),
        }
    }

    /// Writes a counter beside the key, and waits until that has expired.
    pub(crate) async fn outlive_a_counter(&self) -> Step {
        let mut counter = self.place.clone();
        counter.data = Data::Counter;
        counter.key += "-counter";

        self.site.fill(&counter, 1).await.map_err(Stop::Wrong)?;
        self.await_expiry(&counter).await
    }

    async fn await_expiry(&self, place: &Place) -> Step {
        // No TTL is shorter, so earlier reads would only take CPU time.
        sleep(Duration::from_secs(1)).await;

        let is_gone = async || self.site.is_gone(place).await;
        let has_expired = holds_within(TIMEOUT, is_gone).await;
        has_expired
            .then_some(())
            .ok_or_else(|| Stop::Wrong(format!("{} does not expire", place.key)))
    }
}

fn same(found: &str, expected: &str) -> Step {
    if found == expected {
        return Ok(());
    }
    Err(Stop::Wrong(format!("{found:?} instead of {expected:?}")))
}
