//! Lists the open connections of a Redis port, and runs the command `CLIENT` on that list. `words`
//! has the name of a command, then its arguments.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use dynamokv_redis_core::{Protocol, Reply, integer};
use dynamokv_security::{Access, Caller, Role};
use dynamokv_serve::{ConnectionSlot, Session};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::fault::Fault;
use crate::parsed_command::{lower, unknown_subcommand};

const NAME_BYTES_MAX: usize = 16 << 10;
/// A list shows only so much of each name.
const SHOWN_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Connections(Mutex<Table>);

#[derive(Default)]
struct Table {
    open: BTreeMap<i64, Arc<Row>>,
    last_id: i64,
    /// The commands of the connections that have ended.
    past_commands: u64,
}

/// One open connection.
struct Row {
    id: i64,
    caller: Caller,
    opened: Instant,
    /// The connection's share of the server's limit, which knows how long it has been idle.
    slot: Weak<ConnectionSlot>,
    commands: AtomicU64,
    profile: Mutex<Profile>,
}

/// What a client has chosen, or said of itself.
#[derive(Default)]
pub(crate) struct Profile {
    name: String,
    lib_name: String,
    lib_version: String,
    /// -1 for a keyspace that was selected by its name.
    pub(crate) database: i64,
    pub(crate) protocol: Protocol,
    /// The access token. `CLIENT LIST` shows a caller the connections with the same one.
    pub(crate) bearer: Option<String>,
}

/// The figures of a port, for `INFO`.
pub(crate) struct Totals {
    pub(crate) open: usize,
    pub(crate) accepted: i64,
    pub(crate) commands: u64,
}

/// The place of a connection in the list, until it is dropped.
pub(crate) struct Listed<'a> {
    all: &'a Connections,
    row: Arc<Row>,
}

impl Connections {
    pub(crate) fn add(&self, session: &Session) -> Listed<'_> {
        let mut table = self.0.lock();
        table.last_id += 1;
        let row = Arc::new(Row {
            id: table.last_id,
            caller: session.caller().clone(),
            opened: Instant::now(),
            slot: Arc::downgrade(session.slot()),
            commands: AtomicU64::new(0),
            profile: Mutex::default(),
        });
        table.open.insert(row.id, Arc::clone(&row));
        Listed { all: self, row }
    }

    pub(crate) fn totals(&self) -> Totals {
        let table = self.0.lock();
        let commands = table.open.values().map(|row| row.commands.load(Relaxed));
        Totals {
            open: table.open.len(),
            accepted: table.last_id,
            commands: table.past_commands + commands.sum::<u64>(),
        }
    }
}

impl Listed<'_> {
    pub(crate) fn id(&self) -> i64 {
        self.row.id
    }

    pub(crate) fn count_command(&self) {
        self.row.commands.fetch_add(1, Relaxed);
    }

    pub(crate) fn profile(&self) -> MutexGuard<'_, Profile> {
        self.row.profile.lock()
    }

    pub(crate) fn rename(&self, name: &[u8]) -> Result<(), Fault> {
        self.profile().name = label(name).ok_or_else(|| {
            Fault::new("ERR Client names cannot contain spaces, newlines or special characters.")
        })?;
        Ok(())
    }

    /// Runs `CLIENT`.
    pub(crate) fn command(&self, words: &[Bytes], access: &Access) -> Result<Reply, Fault> {
        Ok(match (lower(&words[1]).as_str(), &words[2..]) {
            ("id", []) => Reply::Integer(self.id()),
            ("getname", []) => match self.profile().name.as_str() {
                "" => Reply::Null,
                name => Reply::bulk(name.to_owned()),
            },
            ("setname", [name]) => self.rename(name).map(|()| Reply::OK)?,
            ("setinfo", [attribute, value]) => {
                // No connection fails for what only a list would show.
                let value = label(value).unwrap_or_default();
                match lower(attribute).as_str() {
                    "lib-name" => self.profile().lib_name = value,
                    "lib-ver" => self.profile().lib_version = value,
                    _ => {}
                }
                Reply::OK
            }
            ("info", []) => Reply::bulk(self.row.line()),
            ("list", filter) => Reply::bulk(self.list(filter, access)?),
            ("no-evict" | "no-touch", [_]) => Reply::OK,
            _ => unknown_subcommand(words),
        })
    }

    /// Lists the connections with the caller's token and certificate; for an operator, all.
    fn list(&self, filter: &[Bytes], access: &Access) -> Result<String, Fault> {
        let mut rows = self.all.0.lock().open.clone();
        match filter {
            [] => {}
            [option, kind] if lower(option) == "type" => match lower(kind).as_str() {
                "normal" => {}
                "master" | "replica" | "slave" | "pubsub" => rows.clear(),
                kind => return Err(Fault::new(format!("ERR Unknown client type '{kind}'"))),
            },
            [option, ids @ ..] if lower(option) == "id" && !ids.is_empty() => {
                let mut all = std::mem::take(&mut rows);
                for id in ids {
                    rows.extend(all.remove_entry(&integer(id)?));
                }
            }
            _ => return Err(Fault::syntax()),
        }

        if !access.identity().is_some_and(|it| it.has(Role::Maintain)) {
            let bearer = self.profile().bearer.clone();
            rows.retain(|_, row| {
                row.caller.certificate() == self.row.caller.certificate()
                    && row.profile.lock().bearer == bearer
            });
        }
        Ok(rows.values().map(|row| row.line()).collect())
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        let mut table = self.all.0.lock();
        table.open.remove(&self.row.id);
        table.past_commands += self.row.commands.load(Relaxed);
    }
}

impl Row {
    /// Returns the line of `CLIENT INFO`. Libraries fail without the fields that are 0 here.
    fn line(&self) -> String {
        let profile = self.profile.lock();
        let address = self.caller.address().map(|address| address.to_string());
        let idle = self.slot.upgrade().map(|slot| slot.idle_for());
        format!(
            "id={} addr={} name={:.shown$} age={} idle={} flags=N db={} sub=0 psub=0 multi=-1 \
             qbuf=0 qbuf-free=0 argv-mem=0 obl=0 oll=0 omem=0 tot-mem=0 user=default resp={} \
             lib-name={:.shown$} lib-ver={:.shown$}\n",
            self.id,
            address.unwrap_or_default(),
            profile.name,
            self.opened.elapsed().as_secs(),
            idle.unwrap_or_default().as_secs(),
            profile.database,
            2 + u8::from(profile.protocol == Protocol::Resp3),
            profile.lib_name,
            profile.lib_version,
            shown = SHOWN_BYTES_MAX,
        )
    }
}

/// Returns `None` if a text could be taken for further fields or lines of a list.
fn label(text: &[u8]) -> Option<String> {
    let is_plain = text.len() <= NAME_BYTES_MAX && text.iter().all(u8::is_ascii_graphic);
    is_plain.then(|| String::from_utf8_lossy(text).into_owned())
}
