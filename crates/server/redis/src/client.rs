//! The state of one Redis connection, and the commands that the front end runs itself.
//!
//! The *front end* is this crate: it speaks the Redis protocol, and turns commands into requests to
//! a store.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use dynamokv_api::{Caller, ErrorKind, Failure, Store};
use dynamokv_redis_core::{Protocol, Reply, integer};
use dynamokv_security::{Access, Need, TlsMode};
use dynamokv_serve::{Session, TOKEN_HEADER};
use parking_lot::Mutex;

use crate::connections::{Listed, Profile};
use crate::database::Database;
use crate::fault::Fault;
use crate::info::info;
use crate::keyspace::Keyspace;
use crate::listing::check_flush;
use crate::parsed_command::{ParsedCommand, Verb, lower};
use crate::stall::Arrival;
use crate::transaction::{Transaction, Watch};
use crate::width::Width;
use crate::{FrontEnd, about};

/// Greatest memory of a request, and of a transaction. It is above that of any value.
pub(crate) const REQUEST_BYTES_MAX: usize = 65 << 20;
/// Likewise, before the client has identified itself.
const STRANGER_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Client<'a> {
    pub(crate) front: &'a FrontEnd,
    pub(crate) session: &'a Session,
    /// The store of the front end, with this connection's requests counted against the memory
    /// budget.
    store: Arc<dyn Store>,
    /// The entry of this connection in `CLIENT LIST`.
    pub(crate) listed: Listed<'a>,
    /// Tells whether the process has stalled since the present requests arrived.
    pub(crate) arrival: Arrival,
    pub(crate) protocol: Protocol,
    pub(crate) database: Database,
    /// `Bearer` and the token.
    bearer: Option<String>,
    /// Whether the last request was retried in vain.
    is_failing: AtomicBool,
    /// How many keys a read of several keys fetches together.
    snapshot_width: Mutex<Width>,
    pub(crate) transaction: Option<Transaction>,
    pub(crate) watch: Option<Watch>,
}

impl<'a> Client<'a> {
    pub(crate) fn new(front: &'a FrontEnd, session: &'a Session) -> Self {
        Self {
            front,
            session,
            store: session.slot().account().meter(Arc::clone(&front.store)),
            listed: front.connections.add(session),
            arrival: Arrival::within(session.accepted().clone()),
            protocol: Protocol::Resp2,
            database: Database::first(front),
            bearer: None,
            is_failing: AtomicBool::new(false),
            snapshot_width: Mutex::new(Width::new()),
            transaction: None,
            watch: None,
        }
    }

    /// Forgets all that the client has chosen.
    fn reset(&mut self) {
        *self.listed.profile() = Profile::default();
        self.protocol = Protocol::Resp2;
        self.database = Database::first(self.front);
        self.bearer = None;
        self.transaction = None;
        self.watch = None;
    }

    /// Returns whether the client has yet to identify itself.
    fn is_stranger(&self) -> bool {
        self.session.guard().clients == TlsMode::Required
            && self.bearer.is_none()
            && self.session.caller().certificate().is_none()
    }

    pub(crate) fn request_bytes_max(&self) -> usize {
        [REQUEST_BYTES_MAX, STRANGER_BYTES_MAX][usize::from(self.is_stranger())]
    }

    /// Checks the identity. That is done for each command, so a revoked token ends at once.
    pub(crate) async fn access(&self) -> Result<Access, Fault> {
        Ok(self.identify(self.bearer.as_deref()).await?)
    }

    /// As [`access`](Self::access), but a refusal is not reported.
    pub(crate) fn granted_access(&self) -> Option<Access> {
        let header = |name| self.bearer.as_deref().filter(|_| name == TOKEN_HEADER);
        self.session.authorize(Need::Identity, header).ok()
    }

    async fn identify(&self, bearer: Option<&str>) -> Result<Access, Failure> {
        let header = |name| bearer.filter(|_| name == TOKEN_HEADER);
        match self.session.authorize(Need::Identity, header) {
            Ok(access) => Ok(access),
            Err(refusal) => {
                let mut denied = Box::pin(refusal.report("redis", None)).await;
                let is_required = self.session.guard().clients == TlsMode::Required;
                if is_required && !self.session.caller().is_encrypted() {
                    denied.message =
                        "this port requires TLS: use `rediss://` or `--tls`".to_owned();
                }
                Err(denied)
            }
        }
    }

    pub(crate) fn keyspace<'b>(&'b self, access: &'b Access) -> Keyspace<'b> {
        Keyspace {
            front: self.front,
            store: self.store.as_ref(),
            account: self.session.slot().account(),
            access,
            name: &self.database.keyspace,
            database: &self.database,
            arrival: &self.arrival,
            protocol: self.protocol,
            is_failing: &self.is_failing,
            snapshot_width: &self.snapshot_width,
        }
    }

    /// Runs a command, or adds it to the open transaction. Returns its encoded reply.
    pub(crate) async fn take(
        &mut self,
        parsed: Result<ParsedCommand, Reply>,
    ) -> Result<Bytes, Fault> {
        let reply = match parsed {
            Ok(ParsedCommand::Own(Verb::Quit, _)) => Reply::OK,
            Ok(ParsedCommand::Own(Verb::Reset, _)) => {
                self.reset();
                Reply::status("RESET")
            }
            parsed if self.transaction.is_some() => return self.continue_transaction(parsed).await,
            Ok(ParsedCommand::Own(Verb::Auth, words)) => self.authenticate(&words[1..]).await?,
            Ok(ParsedCommand::Own(Verb::Hello, words)) => self.hello(&words[1..]).await?,
            parsed => {
                let parsed = parsed?;
                let access = self.access().await?;
                return self.run(parsed, &access).await;
            }
        };
        Ok(reply.encoded(self.protocol))
    }

    /// Runs a command, and returns its encoded reply.
    pub(crate) async fn run(
        &mut self,
        parsed: ParsedCommand,
        access: &Access,
    ) -> Result<Bytes, Fault> {
        let keyspace = self.keyspace(access);
        // `resolve` turns `EVALSHA` into `EVAL`.
        let (verb, words) = match keyspace.resolve(parsed).await? {
            ParsedCommand::Keys(command) => return keyspace.command(command).await,
            ParsedCommand::Own(verb, words) => (verb, words),
            ParsedCommand::Unsupported(name, error) => {
                // Tells the operators, since the client's library may hide the error.
                keyspace.report(name).await;
                return Err(error.into());
            }
        };
        let reply = match (verb, &words[1..]) {
            (Verb::Ping, text @ ([] | [_])) => {
                keyspace.check_served().await?;
                let text = text.first().cloned();
                text.map_or(Reply::status("PONG"), Reply::Bulk)
            }
            (Verb::Echo, [text]) => Reply::Bulk(text.clone()),
            (Verb::Ping, _) => Reply::wrong_arity("ping"),
            (Verb::Time, _) => about::time(),
            (Verb::Info, sections) => {
                self.confirm(access).await?;
                Box::pin(info(keyspace, sections)).await
            }
            (Verb::Config, _) => {
                // With many patterns, `by_size` keeps the work from holding up other clients.
                let comparisons = words.len() * about::SETTINGS;
                keyspace
                    .by_size(comparisons, || about::config(&words))
                    .await?
            }
            (Verb::Command, _) => about::command(&words),
            (Verb::Client, [subcommand, ..]) => {
                if lower(subcommand) == "list" {
                    self.confirm(access).await?;
                }
                self.listed.command(&words, access)?
            }
            (Verb::Select, [database]) => self.select(database, access).await?,
            (Verb::Wait, [replicas, timeout]) => {
                integer(replicas)?;
                if integer(timeout)? < 0 {
                    return Err(Fault::new("ERR timeout is negative"));
                }
                // Each write had its copies before its reply, and no further ones are confirmed.
                // `admit(1)` counts one command against the quota, and returns the keyspace info.
                // The first copy stands for the primary of Redis.
                let copies = keyspace.admit(1).await?.copies;
                Reply::Integer(copies.saturating_sub(1).into())
            }
            (Verb::Script, _) => keyspace.script(&words).await?,
            (Verb::Function, [sub, options @ ..]) if lower(sub) == "flush" => {
                check_flush(options).map(|()| Reply::OK)?
            }
            (Verb::Function, _) => {
                Reply::error("ERR DynamoKV does not support functions; use EVAL")
            }
            (Verb::Keys, [pattern]) => {
                return keyspace.encode_values(keyspace.keys(pattern).await?).await;
            }
            (Verb::Scan, _) => keyspace.scan(&words).await?,
            (Verb::DbSize, _) => keyspace.size().await?,
            (Verb::RandomKey, _) => keyspace.random_key(about::context().seed).await?,
            (Verb::FlushDb | Verb::FlushAll, options) => {
                check_flush(options)?;
                keyspace.flush().await?;
                if verb == Verb::FlushAll {
                    let flushed = keyspace.flush_others().await;
                    flushed.map_err(|fault| fault.after("some databases are flushed"))?;
                }
                Reply::OK
            }
            (Verb::Multi, _) => {
                self.transaction = Some(Transaction::new(self.watch.as_ref(), keyspace.name));
                Reply::OK
            }
            (Verb::Watch, keys) => self.begin_watch(keys, access).await?,
            (Verb::Unwatch, _) => {
                self.watch = None;
                Reply::OK
            }
            // Only `EXEC` and `DISCARD` get here, outside a transaction.
            _ => Reply::error(format!(
                "ERR {} without MULTI",
                lower(&words[0]).to_uppercase()
            )),
        };
        Ok(reply.encoded(self.protocol))
    }

    /// Runs `AUTH`, whose password is an access token. The name of a user has no effect.
    async fn authenticate(&mut self, words: &[Bytes]) -> Result<Reply, Fault> {
        let token = match words {
            [_] if self.session.guard().clients == TlsMode::Off => {
                return Err(Fault::new(
                    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
                ));
            }
            [token] | [_, token] => token,
            _ => return Err(Fault::syntax()),
        };
        let bearer = format!("Bearer {}", String::from_utf8_lossy(token));
        let checked = async {
            let access = self.identify(Some(&bearer)).await?;
            access.confirmed_by(self.front.store.as_ref()).await
        };
        let checked = checked.await;
        if checked.is_err() && self.is_stranger() {
            // At the limit of connections, such a one is closed first.
            self.session.slot().set_anonymous(true);
        }

        checked.map_err(|failure| match failure.kind {
            ErrorKind::Denied => Fault::new(format!("WRONGPASS {failure}")),
            _ => failure.into(),
        })?;
        self.listed.profile().bearer = Some(bearer.clone());
        self.bearer = Some(bearer);
        Ok(Reply::OK)
    }

    async fn hello(&mut self, words: &[Bytes]) -> Result<Reply, Fault> {
        let no_number = "ERR Protocol version is not an integer or out of range";
        let protocol = match words.first().map(|version| integer(version)) {
            None => self.protocol,
            Some(Ok(2)) => Protocol::Resp2,
            Some(Ok(3)) => Protocol::Resp3,
            Some(Ok(_)) => return Err(Fault::new("NOPROTO unsupported protocol version")),
            Some(Err(_)) => return Err(Fault::new(no_number)),
        };
        let mut options = words.get(1..).unwrap_or_default();
        while let [option, rest @ ..] = options {
            options = match (lower(option).as_str(), rest.len()) {
                ("auth", 2..) => self.authenticate(&rest[..2]).await.map(|_| &rest[2..])?,
                ("setname", 1..) => self.listed.rename(&rest[0]).map(|()| &rest[1..])?,
                (option, _) => {
                    let text = format!("ERR Syntax error in HELLO option '{option}'");
                    return Err(Fault::new(text));
                }
            };
        }
        self.access().await?;
        self.protocol = protocol;
        self.listed.profile().protocol = protocol;
        let fields = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(about::VERSION)),
            (
                "proto",
                Reply::Integer(2 + i64::from(protocol == Protocol::Resp3)),
            ),
            ("id", Reply::Integer(self.listed.id())),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Ok(Reply::Map(
            fields.map(|(name, fact)| (Reply::bulk(name), fact)).into(),
        ))
    }

    async fn select(&mut self, word: &[u8], access: &Access) -> Result<Reply, Fault> {
        let database = Database::parse(&self.front.config, word)?;
        // A node is asked whether the keyspace can serve this database. `is_failing` limits that to
        // one attempt: without an answer, the next command asks again.
        let keyspace = Keyspace {
            is_failing: &AtomicBool::new(true),
            ..self.keyspace(access).of(&database)
        };
        let obstacle = match access.can_read_in(keyspace.name) {
            true => keyspace.obstacle().await.unwrap_or_default(),
            false => None,
        };

        // A number is selected even if it is refused. Some clients go on after the error, and must
        // not then write to the database that was selected before.
        if obstacle.is_none() || database.number.is_some() {
            self.listed.profile().database = database.number.map_or(-1, i64::from);
            self.database = database;
        }
        obstacle.map_or(Ok(Reply::OK), |why| Err(Fault::new(format!("ERR {why}"))))
    }

    /// Fails if the nodes refuse the caller's token. A gateway cannot check one itself, and must
    /// not show its figures to any caller.
    async fn confirm(&self, access: &Access) -> Result<(), Failure> {
        // `INFO` and `CLIENT LIST` visit all connections, so other tasks run between two of them.
        tokio::task::yield_now().await;
        match access.confirmed_by(self.front.store.as_ref()).await {
            Err(failure) if failure.kind == ErrorKind::Denied => Err(failure),
            _ => Ok(()),
        }
    }
}
