//! The keyspace that a connection has selected, by its name or by the number of a database.
//!
//! A connection asks a node once whether the keyspace can serve it, and of which kind it is; the
//! database is then *confirmed*. An *obstacle* is a reason why it cannot. A keyspace without
//! siblings runs *programs*, the Redis commands for one key.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_api::{ErrorKind, Reason};
use dynamokv_redis_core::integer;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::is_name;
use crate::fault::Fault;
use crate::keyspace::Keyspace;
use crate::keyspace_query::{KeyspaceInfo, KeyspaceQuery, Size};
use crate::{Config, DEFAULT_KEYSPACE, FrontEnd, database_keyspace, database_number};

/// How long a connection relies on the settings of its keyspace. They take as long to spread.
const KEYSPACE_INFO_HOLD: Duration = Duration::from_secs(1);

pub(crate) struct Database {
    pub(crate) keyspace: String,
    /// `None` if the keyspace was selected by its name.
    pub(crate) number: Option<u32>,
    /// Whether a node has said that the keyspace can serve it. Until then each command asks.
    is_confirmed: AtomicBool,
    /// Whether that node has said that the keyspace keeps siblings. Until then it is `true`.
    keeps_siblings: AtomicBool,
    /// The keyspace info that was last fetched, and when.
    recent: Mutex<Option<(Instant, KeyspaceInfo)>>,
}

impl Database {
    fn new(keyspace: String, number: Option<u32>) -> Self {
        Self {
            keeps_siblings: true.into(),
            is_confirmed: false.into(),
            recent: Mutex::default(),
            keyspace,
            number,
        }
    }

    /// Returns the database of a new connection.
    pub(crate) fn first(front: &FrontEnd) -> Self {
        let named = front.config.databases.get(&0);
        let keyspace = named.map_or(DEFAULT_KEYSPACE, String::as_str);

        let first = Self::new(keyspace.to_owned(), Some(0));
        // If the port presumes that this keyspace runs programs, a new connection need not ask.
        if first.is_usual_first() && front.presumes_programs.load(Relaxed) {
            first.confirm(false);
        }
        first
    }

    /// Returns whether this is database 0, in a keyspace that its first write would create.
    fn is_usual_first(&self) -> bool {
        self.number == Some(0) && database_number(&self.keyspace).is_some()
    }

    pub(crate) fn numbered(config: &Config, number: u32) -> Option<Self> {
        let named = config.databases.get(&number).cloned();
        let keyspace = named.or_else(|| database_keyspace(number))?;
        Some(Self::new(keyspace, Some(number)))
    }

    /// Returns the database that the argument of `SELECT` names.
    pub(crate) fn parse(config: &Config, word: &[u8]) -> Result<Self, Fault> {
        let Ok(number) = integer(word) else {
            let name = str::from_utf8(word).ok().filter(|name| is_name(name));
            let invalid = || Fault::new("ERR invalid DB index: give a number, or a keyspace");
            return Ok(Self::new(name.ok_or_else(invalid)?.to_owned(), None));
        };

        let number =
            u32::try_from(number).map_err(|_| Fault::new("ERR DB index is out of range"))?;
        Self::numbered(config, number).ok_or_else(|| {
            Fault::new(format!(
                "ERR DB index is out of range: name its keyspace in the setting `redis-databases`, as `{number}=KEYSPACE`"
            ))
        })
    }

    pub(crate) fn may_keep_siblings(&self) -> bool {
        self.keeps_siblings.load(Relaxed)
    }

    /// Returns whether the keyspace is known to serve this database.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Relaxed)
    }

    fn confirm(&self, keeps_siblings: bool) {
        self.keeps_siblings.store(keeps_siblings, Relaxed);
        self.is_confirmed.store(true, Relaxed);
    }

    /// Lets the next command ask for the kind of the keyspace again.
    pub(crate) fn forget(&self) {
        self.keeps_siblings.store(true, Relaxed);
        self.is_confirmed.store(false, Relaxed);
    }

    /// Returns whether the database would, by its default name, take over a keyspace that has
    /// another use. That is so if it `is_foreign`, not created as a database, or if the settings
    /// give it to another number.
    fn would_adopt(&self, config: &Config, is_foreign: bool) -> bool {
        let is_default = |number| number > 0 && !config.databases.contains_key(&number);
        let is_taken = config.databases.values().any(|name| *name == self.keyspace);
        self.number.is_some_and(is_default) && (is_foreign || is_taken)
    }
}

impl Keyspace<'_> {
    /// Fails unless the keyspace can serve its database.
    pub(crate) async fn confirm(&self) -> Result<(), Fault> {
        if self.database.is_confirmed.load(Relaxed) {
            return Ok(());
        }
        if self.database.is_usual_first() {
            return Box::pin(self.confirm_first()).await;
        }

        if let Some(obstacle) = Box::pin(self.obstacle()).await? {
            // Some libraries hide an `ERR`, as they have hidden that of `SELECT`.
            return Err(Fault::not_applied(obstacle));
        }
        Ok(())
    }

    /// Learns the kind of database 0. Nothing has selected it, so a refusal is left to the command.
    async fn confirm_first(&self) -> Result<(), Fault> {
        let keyspace_info = match self.ask(KeyspaceQuery::default()).await {
            Err(fault)
                if matches!(
                    fault.kind(),
                    Some(ErrorKind::NotApplied | ErrorKind::Overloaded)
                ) =>
            {
                return Err(fault);
            }
            answered => answered.unwrap_or_default(),
        };

        let runs_programs = keyspace_info.is_created && !keyspace_info.keeps_siblings;
        self.front.presumes_programs.store(runs_programs, Relaxed);
        self.database.confirm(keyspace_info.keeps_siblings);
        Ok(())
    }

    /// Returns the keyspace info, without a request if it was just fetched.
    pub(crate) async fn recent_keyspace_info(&self) -> Result<KeyspaceInfo, Fault> {
        if let Some((asked, keyspace_info)) = &*self.database.recent.lock()
            && asked.elapsed() < KEYSPACE_INFO_HOLD
        {
            return Ok(keyspace_info.clone());
        }

        let asked = Instant::now();
        // Asks a node, and counts no command against the quota.
        let keyspace_info = self.admit(0).await?;
        // The info of a keyspace that is not created yet is not kept, since the first write may
        // create it at any moment.
        *self.database.recent.lock() =
            (!keyspace_info.is_unused).then(|| (asked, keyspace_info.clone()));
        Ok(keyspace_info)
    }

    /// Returns whether the keys are [counters, sets and maps](crate::crdt).
    pub(crate) async fn keeps_siblings(&self) -> Result<bool, Fault> {
        if self.database.may_keep_siblings() {
            self.confirm().await?;
        }
        Ok(self.database.may_keep_siblings())
    }

    /// Likewise, but notices that the keyspace was created as another kind meanwhile.
    pub(crate) async fn keeps_siblings_now(&self) -> Result<bool, Fault> {
        if self.database.may_keep_siblings() {
            self.database.forget();
        }
        self.keeps_siblings().await
    }

    /// Asks a node whether the keyspace can serve its database. Returns the reason if it cannot.
    pub(crate) async fn obstacle(&self) -> Result<Option<String>, Fault> {
        let obstacle = match self.ask(KeyspaceQuery::default()).await {
            Ok(keyspace_info)
                if self
                    .database
                    .would_adopt(&self.front.config, keyspace_info.is_foreign) =>
            {
                format!(
                    "the keyspace {} has another use; name the keyspace of this database in the setting `redis-databases`, as `{}=KEYSPACE`",
                    self.name,
                    self.database.number.unwrap_or_default(),
                )
            }
            Ok(keyspace_info) => {
                self.database.confirm(keyspace_info.keeps_siblings);
                return Ok(None);
            }
            Err(Fault::Store(failure))
                if failure.kind == ErrorKind::Invalid
                    || failure.reason == Reason::KeyspaceUnknown =>
            {
                failure.message
            }
            // The caller may lack only the role for this query, so the command itself finds out.
            Err(fault)
                if fault.kind() == Some(ErrorKind::Denied)
                    && !self.database.would_adopt(&self.front.config, true) =>
            {
                self.database.confirm(false);
                return Ok(None);
            }
            Err(fault) => return Err(fault),
        };

        if self.database.number.is_some() {
            // Tells the operators, since the client's library may hide the error.
            self.report("select").await;
        }
        Ok(Some(obstacle))
    }

    /// Returns the numbered databases that were created, and in which the caller has a role.
    pub(crate) async fn databases(
        &self,
        counts_keys: bool,
    ) -> Result<Vec<(Database, Option<Size>)>, Fault> {
        let config = &self.front.config;
        let numbers = config.database_numbers();
        let all: Vec<_> = numbers
            .flat_map(|it| Database::numbered(config, it))
            .collect();
        let keyspace_query = KeyspaceQuery {
            keyspaces: all.iter().map(|it| it.keyspace.clone()).collect(),
            counts_keys,
            ..KeyspaceQuery::default()
        };
        let described = self.ask(keyspace_query).await?.keyspaces;

        let existing = all.into_iter().filter_map(|database| {
            let found = described.iter().find(|it| it.name == database.keyspace)?;
            (!database.would_adopt(config, found.is_foreign)).then_some((database, found.size))
        });
        Ok(existing.collect())
    }

    /// Flushes the numbered databases, except the selected one.
    pub(crate) async fn flush_others(self) -> Result<(), Fault> {
        let config = &self.front.config;
        let existing = self.databases(false).await?;
        // A database that the settings name is always flushed, and any other only if it exists.
        let is_due = |number: &u32| {
            config.databases.contains_key(number)
                || existing.iter().any(|(it, _)| it.number == Some(*number))
        };

        let numbers = config.database_numbers().filter(is_due);
        let due: Vec<_> = numbers
            .flat_map(|it| Database::numbered(config, it))
            .collect();
        for database in due {
            if database.keyspace != self.name {
                let other = self.of(&database);
                // An obstacle alone does not fail the flush: the listing is sent all the same.
                if other.obstacle().await?.is_some() {
                    database.confirm(false);
                }
                other.flush().await?;
            }
        }
        Ok(())
    }
}
