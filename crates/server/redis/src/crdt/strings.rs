//! The Redis commands on a string, in a keyspace with siblings. A string is stored there as the
//! bytes of a counter. A *plain* value, which clients of other protocols write, reads as a string
//! too, but no `SET` replaces it.

use bytes::Bytes;
use dynamokv_api::Reason;
use dynamokv_api::crdt::{self, Action, Kind};
use dynamokv_redis_core::{Change, Command, Context, Entry, Expiry, Key, Reply};

use super::CrdtCommand;
use super::expiry::requested;
use super::read::Parts;
use crate::fault::Fault;
use crate::keyspace_query::NEEDS_AGREEMENT;

/// What a `SET` or one of its kin asks for.
struct Assignment {
    bytes: Bytes,
    expiry: Option<crdt::Expiry>,
    must_exist: Option<bool>,
    /// The reply if the string is set.
    done: Reply,
    /// The reply if the condition fails.
    skipped: Reply,
}

impl CrdtCommand<'_> {
    /// Reads the string: that of the counter, or else the one plain value.
    async fn string(&mut self) -> Result<Option<Bytes>, Fault> {
        // A counter is the one element of its key, and has an empty name.
        if let Some(counter) = self.element(&Bytes::new()).await? {
            let number = counter.number.map(|number| number.to_string().into());
            return Ok(counter.bytes.or(number));
        }

        let plain = self.plain().await?;
        match &plain.values[..] {
            [] => Ok(None),
            [value] if !plain.more => Ok(Some(value.bytes.clone())),
            _ => Err(Fault::new(
                "SIBLINGS the key has siblings, which one string cannot show; merge them in \
                 the console, or by `dynamokv get` and `dynamokv put`",
            )),
        }
    }

    /// Runs a command that only reads the string.
    pub(super) async fn read_string(&mut self, command: &Command) -> Result<Reply, Fault> {
        let found = self.string().await?.map(|it| Entry::new(it, None, None));
        Ok(self.rehearse(command, found).0)
    }

    /// Runs a `GETEX`, as a read and then a change of the expiry.
    pub(super) async fn read_and_expire(&mut self, command: &Command) -> Result<Reply, Fault> {
        // A wrong option is reported before a wrong type.
        if let (error @ Reply::Error(_), _) = self.rehearse(command, None) {
            return Ok(error);
        }

        match self.string().await? {
            Some(string) => self.expiry(command, string).await,
            None => {
                // No write is sent, so no node would check the caller's role for one.
                self.keyspace.authorize_write(self.key).await?;
                Ok(Reply::Null)
            }
        }
    }

    /// Runs an `MGET` that names the key so many times.
    pub(super) async fn strings(&mut self, times: usize) -> Result<Bytes, Fault> {
        let string = match self.string().await {
            Err(fault) if fault.reason() == Some(Reason::WrongType) => Reply::Null,
            read => read?.map_or(Reply::Null, Reply::Bulk),
        };

        let mut parts = Parts::new(self.keyspace);
        for _ in 0..times {
            parts.push(&string).await?;
        }
        Ok(parts.behind(format!("*{times}")).await)
    }

    /// Runs `SET` or a variant of it. A key of another type is deleted first, which is not atomic.
    pub(super) async fn set(&mut self, command: &Command) -> Result<Reply, Fault> {
        let mut assignment = self.assignment(command)?;
        match self.assign(&assignment).await {
            Err(fault) if fault.is_unknown() => return Err(fault),
            Err(fault) if fault.reason() == Some(Reason::WrongType) => {}
            Err(fault) if fault.reason() == Some(Reason::KeyspaceKind) => {
                // Tells the operators that a command was refused because of the kind of its
                // keyspace.
                self.keyspace.report(NEEDS_AGREEMENT).await;
                return Err(fault);
            }
            outcome => return outcome,
        }

        // The key exists, with another type. So `NX` fails, and `XX` is met and can be dropped.
        if assignment.must_exist.take() == Some(false) {
            return Ok(assignment.skipped);
        }
        if self.has_plain().await? {
            return Err(Fault::new(
                "WRONGTYPE the key has a plain value of another protocol, which SET does not \
                 replace; use another key, or DEL it first",
            ));
        }

        let found = self.keyspace.describe(self.key).await?;
        assignment.expiry = assignment.expiry.or(found.expires_ms.map(crdt::Expiry::At));
        self.delete_kinds(found.kinds).await?;
        self.kind = Kind::Counter;
        self.assign(&assignment).await
    }

    /// Reads a command by its effects on a key that exists and on one that does not. So its options
    /// and errors are those of all other keyspaces.
    fn assignment(&self, command: &Command) -> Result<Assignment, Fault> {
        let placeholder = Entry::new(Bytes::new(), None, None);
        let if_present = self.rehearse(command, Some(placeholder));
        let if_missing = self.rehearse(command, None);
        // Only the option `GET` returns the old value.
        if matches!(if_present.0, Reply::Bulk(_)) {
            return Err(self.keyspace.lacks_agreement("set ... get"));
        }

        // No change of a present key means `NX`, and no change of a missing one `XX`.
        let (must_exist, (done, change), (skipped, _)) = match (&if_present.1, &if_missing.1) {
            (Change::None, _) => (Some(false), if_missing, if_present),
            (_, Change::None) => (Some(true), if_present, if_missing),
            _ => (None, if_present, if_missing),
        };
        let Change::Write { body, expiry, .. } = change else {
            return Err(done.into());
        };

        Ok(Assignment {
            bytes: body,
            expiry: (expiry != Expiry::Keep).then(|| requested(expiry)),
            must_exist,
            done,
            skipped,
        })
    }

    /// Runs a command on a value in memory. Its clock is 0, so that no expiry time counts as
    /// passed: only the node can tell that.
    fn rehearse(&self, command: &Command, found: Option<Entry>) -> (Reply, Change) {
        let mut context = Context::at(0);
        context.value_bytes_max = self.keyspace.front.config.value_bytes_max;

        let mut key = Key::new(self.key.clone(), found, context);
        (key.run(command), key.finish())
    }

    async fn assign(&mut self, assignment: &Assignment) -> Result<Reply, Fault> {
        let action = Action::Set {
            bytes: assignment.bytes.clone(),
            expiry: assignment.expiry,
            must_exist: assignment.must_exist,
        };

        Ok(match self.send(action).await?.count {
            0 => assignment.skipped.clone(),
            _ => assignment.done.clone(),
        })
    }
}
