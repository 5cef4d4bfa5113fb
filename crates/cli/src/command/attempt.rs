//! Gives a write an idempotency key, and tells the user what to do if its outcome is unknown.
//!
//! The user can run the command again with the same key, and the write is not applied twice. For a
//! linearizable key, `dynamokv settle` instead finds out whether the write was applied, and makes
//! sure that it is not applied later.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dynamokv_api::command;
use dynamokv_client::{Client, Idempotency, Options};

use crate::args::{KeyBytes, Retry};
use crate::content::{BASE64_MARK, Content};
use crate::error::Error;
use crate::node::Connect;

/// The idempotency key of a write, and the time of its first attempt.
pub(super) struct Attempt {
    pub(super) idempotency_key: String,
    /// The time of the first attempt, since the Unix epoch. The error message gives the user this
    /// time and not an age. An age would be too low by the time of the retry, and a key that has
    /// forgotten the write could then report that it was never applied.
    first_sent: Duration,
    pub(super) is_retry: bool,
}

impl Attempt {
    pub(super) fn new(retry: &Retry) -> Self {
        // Each `RandomState` has random keys, so its hashes serve as random numbers.
        let random = |part| RandomState::new().hash_one(part);
        // `@slot/NAME/NUMBER` is the form that the client libraries use too. See
        // docs/reference/retries.md.
        let drawn = || format!("@slot/{:016x}{:016x}/1", random(0), random(1));
        let earlier = retry.sent_ms.map(Duration::from_millis);
        let earlier = earlier.or(retry.age.map(|age| now().saturating_sub(age)));
        Self {
            idempotency_key: retry.idempotency_key.clone().unwrap_or_else(drawn),
            first_sent: earlier.unwrap_or_else(now),
            is_retry: earlier.is_some(),
        }
    }

    /// The time since the first attempt; `None` if this is the first.
    pub(super) fn age(&self) -> Option<Duration> {
        let age = now().saturating_sub(self.first_sent);
        self.is_retry.then_some(age)
    }

    /// Returns a client whose next write is this attempt.
    pub(super) fn through(&self, client: &Client, options: Options) -> Client {
        let client = client.with(Options {
            idempotency: Idempotency::Key(self.idempotency_key.clone().into()),
            ..options
        });
        match self.age() {
            Some(age) => client.repeating(age),
            None => client,
        }
    }

    /// Adds the commands that resolve an unknown outcome to its error. `is_linearizable` is false
    /// if the keyspace may be of another kind.
    pub(super) fn advise(
        &self,
        error: Error,
        (connect, keyspace, key): (&Connect, &str, &KeyBytes),
        is_linearizable: bool,
    ) -> Error {
        let error = match error {
            Error::Unknown(_) => error,
            // That a retry was not applied says nothing about the attempts before it.
            _ if self.is_retry && error.is_not_done() => Error::Unknown(format!(
                "an earlier attempt may have been applied, and this one was not sent: {error}"
            )),
            _ => return error,
        };

        let flags = command!(
            "--idempotency-key {} --sent-ms {}",
            self.idempotency_key,
            self.first_sent.as_millis()
        );
        let nodes = Vec::from_iter(connect.nodes().map(String::as_str)).join(",");
        let settle = command!("dynamokv settle --node {} --keyspace={}", nodes, keyspace);
        let settle = format!("{settle} {flags} {}", key_argument(key));

        let scope = if is_linearizable {
            ""
        } else {
            "if the key is linearizable, "
        };
        error.with_hint(format!(
            "retry the write with `{flags}`, or {scope}resolve it with `{settle}`"
        ))
    }
}

fn now() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Returns a key as the last arguments of a command, after the flag or `--` that it needs.
fn key_argument(key: &KeyBytes) -> String {
    let line = Content::of(key.as_bytes()).as_key();
    let before = match &line {
        line if line.starts_with(BASE64_MARK) => "--encoded ",
        line if line.starts_with('-') => "-- ",
        _ => "",
    };
    before.to_owned() + &command!("{}", line)
}
