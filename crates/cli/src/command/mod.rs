//! Dispatches the parsed command line to its command. A command usually queries nodes, and prints a
//! *view*: a value of the module `view` that can be shown as text or as JSON.

mod admin_command;
mod attempt;
mod backup;
mod bench;
mod cancel;
mod certs;
mod change;
mod client;
mod console;
mod crdt;
mod data;
mod delete_items;
mod directory;
mod drop_keyspace;
mod export;
mod failure;
mod free_space;
mod import;
mod keys;
mod keyspace;
mod keyspace_state;
mod late_keys;
mod linearizable;
mod look;
mod outcome;
mod playground;
mod remove;
mod secret;
mod serve;
mod shell;
mod snapshot;
mod status;
mod token;
mod transfers;
mod watch;
mod whole_key;

use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) use self::client::connected;
use crate::args::Command;
use crate::error::{Error, Result};
use crate::output::Screen;

pub(crate) async fn run(command: Command, screen: &Screen) -> Result<()> {
    match command {
        Command::Get(args) => data::get(&args, screen).await,
        Command::Put(args) => data::put(&args, screen).await,
        Command::Touch(args) => data::touch(&args, screen).await,
        Command::Delete(args) => data::delete(&args, screen).await,
        Command::Crdt(command) => Box::pin(crdt::run(&command, screen)).await,
        Command::Linearizable(command) => linearizable::run(&command, screen).await,
        Command::Keys(args) => keys::keys(&args, screen).await,
        Command::Range(args) => data::range(&args, screen).await,
        Command::Watch(args) => watch::watch(&args, screen).await,
        Command::Secret(command) => secret::secret(&command, screen),
        Command::Certs(command) => certs::certs(&command, screen).await,
        Command::Token(command) => token::token(&command, screen).await,
        Command::Bench(args) => bench::bench(&args, screen).await,
        Command::Serve(flags) => serve::serve(&flags, screen).await,
        Command::Gateway(flags) => serve::gateway(&flags, screen).await,
        Command::Join(args) => serve::join(&args, screen).await,
        Command::Replace(args) => serve::replace(&args, screen).await,
        Command::Status(args) => status::status(&args, screen).await,
        Command::Members(args) => look::members(&args, screen).await,
        Command::Ring(connect) => look::ring(&connect, screen).await,
        Command::Locate(args) => look::locate(&args, screen).await,
        Command::Hints(args) => look::hints(&args, screen).await,
        Command::Exchanges(args) => look::exchanges(&args, screen).await,
        Command::Workers(args) => look::workers(&args, screen).await,
        Command::Top(args) => console::top(&args, screen).await,
        Command::Events(args) => console::events(&args, screen).await,
        Command::Console(args) => console::console(&args).await,
        Command::Playground(args) => playground::playground(&args).await,
        Command::Transfers(args) => transfers::transfers(&args, screen).await,
        Command::Snapshot(args) => snapshot::snapshot(&args, screen).await,
        Command::Backup(command) => backup::backup(&command, screen).await,
        Command::Export(args) => export::export(&args, screen).await,
        Command::Import(args) => import::import(&args, screen).await,
        Command::Restore(args) => directory::restore(&args, screen),
        Command::Rejoin(args) => directory::rejoin(&args, screen),
        Command::Verify(args) => directory::verify(&args, screen),
        Command::Leave(args) => change::leave(&args, screen).await,
        Command::Remove(args) => remove::remove(&args, screen).await,
        Command::SetPlace(args) => change::set_place(&args, screen).await,
        Command::SetReplicas(args) => change::set_replicas(&args, screen).await,
        Command::Cancel(args) => cancel::cancel(&args, screen).await,
        Command::Keyspace(command) => keyspace::keyspace(&command, screen).await,
        Command::Settings(args) => change::settings(&args, screen).await,
        Command::Completions { shell } => shell::completions(shell, screen),
        Command::Man { directory } => shell::manual(&directory, screen),
    }
}

/// Converts an error of writing to standard output.
pub(crate) fn printed(result: std::io::Result<()>) -> Result<()> {
    result.map_err(Error::io("standard output"))
}

/// Returns the milliseconds since the Unix epoch.
fn now_ms() -> Result<u64> {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_err(|error| Error::Failed(format!("the clock is before 1970: {error}")))?;
    Ok(since.as_millis() as u64)
}
