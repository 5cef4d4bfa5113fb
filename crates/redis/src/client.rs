//! What a connection has chosen, and the commands of the front end.

use std::ops::Range;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_redis_core::{Protocol, Reply, integer};
use dynamokv_security::{Access, Need, TlsMode};
use dynamokv_serve::{Session, TOKEN_HEADER};

use crate::config::is_name;
use crate::fault::Fault;
use crate::keyspace::Keyspace;
use crate::listing::check_flush;
use crate::order::{Order, Verb, lower, unknown_subcommand};
use crate::transaction::{Transaction, Watch};
use crate::{DEFAULT_KEYSPACE, FrontEnd, about};

/// Greatest memory of a request, and of a transaction. It is above that of any value.
pub(crate) const REQUEST_BYTES_MAX: usize = 65 << 20;
/// Likewise, before the client has identified itself.
const STRANGER_BYTES_MAX: usize = 16 << 10;
/// The databases that Redis has by default.
const DATABASES: Range<i64> = 0..16;

pub(crate) struct Client<'a> {
    pub(crate) front: &'a FrontEnd,
    pub(crate) session: &'a Session,
    id: i64,
    name: Option<Bytes>,
    pub(crate) protocol: Protocol,
    keyspace: String,
    /// Some clients go on after a failed `SELECT`, and must not write to the database before it.
    refusal: Option<Reply>,
    /// `Bearer` and the token.
    bearer: Option<String>,
    is_failing: AtomicBool,
    pub(crate) transaction: Option<Transaction>,
    pub(crate) watch: Option<Watch>,
}

impl<'a> Client<'a> {
    pub(crate) fn new(front: &'a FrontEnd, session: &'a Session, id: i64) -> Self {
        let first = front.config.databases.get(&0);
        Self {
            front,
            session,
            id,
            name: None,
            protocol: Protocol::Resp2,
            keyspace: first.map_or(DEFAULT_KEYSPACE, String::as_str).to_owned(),
            refusal: None,
            bearer: None,
            is_failing: AtomicBool::new(false),
            transaction: None,
            watch: None,
        }
    }

    pub(crate) fn request_bytes_max(&self) -> usize {
        let is_stranger = self.session.guard().clients == TlsMode::Required
            && self.bearer.is_none()
            && self.session.caller().certificate().is_none();
        [REQUEST_BYTES_MAX, STRANGER_BYTES_MAX][usize::from(is_stranger)]
    }

    /// Checks the identity. That is done for each command, so a revoked token ends at once.
    pub(crate) async fn access(&self) -> Result<Access, Fault> {
        Ok(self.identify(self.bearer.as_deref()).await?)
    }

    async fn identify(&self, bearer: Option<&str>) -> Result<Access, Failure> {
        let header = |name| bearer.filter(|_| name == TOKEN_HEADER);
        match self.session.authorize(Need::Identity, header) {
            Ok(access) => Ok(access),
            Err(refusal) => {
                let mut denied = Box::pin(refusal.report("redis", None)).await;
                let is_required = self.session.guard().clients == TlsMode::Required;
                if is_required && !self.session.caller().is_encrypted() {
                    denied.reason = "this port requires TLS: use `rediss://` or `--tls`".to_owned();
                }
                Err(denied.into())
            }
        }
    }

    pub(crate) fn keyspace<'b>(&'b self, access: &'b Access) -> Keyspace<'b> {
        Keyspace {
            front: self.front,
            access,
            name: &self.keyspace,
            refusal: self.refusal.as_ref(),
            protocol: self.protocol,
            is_failing: &self.is_failing,
        }
    }

    /// Runs an order, or adds it to the open transaction. Returns its encoded reply.
    pub(crate) async fn take(&mut self, order: Result<Order, Reply>) -> Result<Bytes, Fault> {
        let reply = match order {
            Ok(Order::Own(Verb::Quit, _)) => Reply::OK,
            Ok(Order::Own(Verb::Reset, _)) => {
                *self = Self::new(self.front, self.session, self.id);
                Reply::status("RESET")
            }
            order if self.transaction.is_some() => return self.continue_transaction(order).await,
            Ok(Order::Own(Verb::Auth, words)) => self.authenticate(&words[1..]).await?,
            Ok(Order::Own(Verb::Hello, words)) => self.hello(&words[1..]).await?,
            order => {
                let (order, access) = (order?, self.access().await?);
                return self.run(order, &access).await;
            }
        };
        Ok(reply.encoded(self.protocol))
    }

    /// Runs an order, and returns its encoded reply.
    pub(crate) async fn run(&mut self, order: Order, access: &Access) -> Result<Bytes, Fault> {
        let keyspace = self.keyspace(access);
        let (verb, words) = match self.front.scripts.resolve(order)? {
            Order::Keys(command) => return keyspace.command(command).await,
            Order::Own(verb, words) => (verb, words),
        };
        let reply = match (verb, &words[1..]) {
            (Verb::Ping, []) => Reply::status("PONG"),
            (Verb::Ping | Verb::Echo, [text]) => Reply::Bulk(text.clone()),
            (Verb::Ping, _) => Reply::wrong_arity("ping"),
            (Verb::Time, _) => about::time(),
            (Verb::Info, sections) => about::info(sections),
            (Verb::Config, _) => about::config(&words),
            (Verb::Command, _) => about::command(&words),
            (Verb::Client, _) => self.client(&words)?,
            (Verb::Select, [database]) => {
                let selected = self.select(database, access).await;
                if selected.is_ok() || integer(database).is_ok_and(|it| DATABASES.contains(&it)) {
                    self.refusal = selected.as_ref().err().map(Fault::reply);
                }
                selected?
            }
            (Verb::Script, _) => self.front.scripts.command(&words)?,
            (Verb::Function, [sub, options @ ..]) if lower(sub) == "flush" => {
                check_flush(options).map(|()| Reply::OK)?
            }
            (Verb::Function, _) => {
                Reply::error("ERR DynamoKV does not support functions; use EVAL")
            }
            (Verb::Keys, [pattern]) => keyspace.keys(pattern).await?,
            (Verb::Scan, _) => keyspace.scan(&words).await?,
            (Verb::DbSize, _) => keyspace.size().await?,
            (Verb::RandomKey, _) => keyspace.random_key(about::context().seed).await?,
            (Verb::FlushDb | Verb::FlushAll, options) => {
                check_flush(options)?;
                keyspace.flush().await?;
                let numbered = self.front.config.databases.values();
                for name in numbered.filter(|it| verb == Verb::FlushAll && **it != self.keyspace) {
                    let flushed = Keyspace { name, ..keyspace }.flush().await;
                    flushed.map_err(|fault| fault.after("some databases are flushed"))?;
                }
                Reply::OK
            }
            (Verb::Multi, _) => {
                self.transaction = Some(Transaction::default());
                Reply::OK
            }
            (Verb::Watch, keys) => self.begin_watch(keys, access).await?,
            (Verb::Unwatch, _) => {
                self.watch = None;
                Reply::OK
            }
            _ => Reply::error(format!(
                "ERR {} without MULTI",
                lower(&words[0]).to_uppercase()
            )),
        };
        Ok(reply.encoded(self.protocol))
    }

    /// The name of a user has no effect: the token says who calls.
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
        checked.await.map_err(|failure| match failure.kind {
            ErrorKind::Denied => Fault::new(format!("WRONGPASS {failure}")),
            _ => failure.into(),
        })?;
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
                ("setname", 1..) => self.rename(&rest[0]).map(|_| &rest[1..])?,
                (option, _) => {
                    let text = format!("ERR Syntax error in HELLO option '{option}'");
                    return Err(Fault::new(text));
                }
            };
        }
        self.access().await?;
        self.protocol = protocol;
        let facts = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(about::VERSION)),
            (
                "proto",
                Reply::Integer(2 + i64::from(protocol == Protocol::Resp3)),
            ),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Ok(Reply::Map(
            facts.map(|(name, fact)| (Reply::bulk(name), fact)).into(),
        ))
    }

    fn client(&mut self, words: &[Bytes]) -> Result<Reply, Fault> {
        Ok(match (lower(&words[1]).as_str(), &words[2..]) {
            ("id", []) => Reply::Integer(self.id),
            ("getname", []) => self.name.clone().map_or(Reply::Null, Reply::Bulk),
            ("setname", [name]) => self.rename(name)?,
            ("setinfo", [_, _]) | ("no-evict" | "no-touch", [_]) => Reply::OK,
            _ => unknown_subcommand(words),
        })
    }

    fn rename(&mut self, name: &[u8]) -> Result<Reply, Fault> {
        if !name.iter().all(u8::is_ascii_graphic) || name.len() > STRANGER_BYTES_MAX {
            return Err(Fault::new(
                "ERR Client names cannot contain spaces, newlines or special characters.",
            ));
        }
        self.name = (!name.is_empty()).then(|| Bytes::copy_from_slice(name));
        Ok(Reply::OK)
    }

    async fn select(&mut self, database: &[u8], access: &Access) -> Result<Reply, Fault> {
        let name = match integer(database) {
            Ok(..0) => return Err(Fault::new("ERR DB index is out of range")),
            Ok(number) => {
                let mapped = u32::try_from(number).ok();
                let mapped = mapped.and_then(|number| self.front.config.databases.get(&number));
                mapped.map(String::as_str).ok_or_else(|| {
                    Fault::new(format!(
                        "ERR DB index is out of range: name its keyspace in the setting `redis-databases`, as `{number}=KEYSPACE`"
                    ))
                })?
            }
            Err(_) => {
                let name = str::from_utf8(database).ok().filter(|name| is_name(name));
                name.ok_or_else(|| {
                    Fault::new("ERR invalid DB index: give a number, or a keyspace")
                })?
            }
        };
        // One attempt: a key that the caller may not or cannot read says nothing against the rest.
        let keyspace = Keyspace {
            name,
            refusal: None,
            is_failing: &AtomicBool::new(true),
            ..self.keyspace(access)
        };
        if let Err(Fault::Store(failure)) = keyspace.look(&Bytes::from_static(b"(select)")).await
            && (failure.kind == ErrorKind::Invalid || failure.reason == Reason::KeyspaceUnknown)
        {
            return Err(Fault::Store(failure));
        }
        self.keyspace = name.to_owned();
        Ok(Reply::OK)
    }
}
