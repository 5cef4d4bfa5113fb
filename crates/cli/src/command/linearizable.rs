//! The commands that only linearizable keys have. `dynamokv increment` adds to a number. `dynamokv
//! settle` finds out whether a write with an unknown outcome was applied, and makes sure that it is
//! not applied later.

use dynamokv_client::{Increment, Options};

use super::attempt::Attempt;
use super::client::{connected, with_ttl};
use super::failure::failure;
use super::printed;
use crate::args::linearizable::{Command, IncrementArgs, SettleArgs};
use crate::error::{Error, Result};
use crate::output::Screen;
use crate::view::linearizable::{Incremented, Settled};

pub(super) async fn run(command: &Command, screen: &Screen) -> Result<()> {
    match command {
        Command::Increment(args) => increment(args, screen).await,
        Command::Settle(args) => settle(args, screen).await,
    }
}

async fn increment(args: &IncrementArgs, screen: &Screen) -> Result<()> {
    let attempt = Attempt::new(&args.retry);
    let keyspace = &args.keyspace.name;
    let key = &args.key;
    let advise = |error| attempt.advise(error, (&args.connect, keyspace, key), true);

    let client = connected(&args.connect).await.map_err(advise)?;
    let client = with_ttl(client.in_keyspace(keyspace), args.ttl);

    let mut increment = Increment::by(args.by);
    increment.min = args.min;
    increment.max = args.max;
    let client = attempt.through(&client, Options::default());
    let result = client.increment(key.clone(), increment).await;
    let result = result.map_err(|error| advise(failure(&key.to_string(), &error)))?;

    let view = Incremented::new(keyspace, key.as_bytes(), result.value, result.version);
    printed(screen.show(&view))
}

async fn settle(args: &SettleArgs, screen: &Screen) -> Result<()> {
    let attempt = Attempt::new(&args.retry);
    let keyspace = &args.keyspace.name;
    let key = &args.key;

    let client = connected(&args.connect).await?.in_keyspace(keyspace);
    let name = attempt.idempotency_key.clone();
    let written = client.settle(key.clone(), name, attempt.age()).await;
    let written = written.map_err(|cause| match failure(&key.to_string(), &cause) {
        error
            if cause
                .details()
                .is_some_and(|of| of.reason == dynamokv_client::Reason::Forgotten) =>
        {
            error.with_hint(
                "the outcome can no longer be determined; `dynamokv get` shows the current value",
            )
        }
        error @ Error::Unknown(_) => error.with_hint(
            "retry once a majority of the key's replicas is reachable; `dynamokv locate` shows \
             them",
        ),
        error => error,
    })?;

    let shown = screen.show(&Settled::new(keyspace, key.as_bytes(), written.as_ref()));
    // This error comes before one of printing, since a closed pipe counts as success.
    if written.is_none() {
        let message = format!("{key}: the write was not applied, and never will be");
        let hint = "if you still need the write, send it with a new idempotency key";
        return Err(Error::NotFound(message).with_hint(hint));
    }
    printed(shown)
}
