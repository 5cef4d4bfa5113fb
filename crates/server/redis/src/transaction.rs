//! Redis transactions: `MULTI`, `EXEC` and `WATCH`.
//!
//! A transaction runs in one of three ways:
//! - With one key, it is one [`Program`], which is atomic.
//! - If it only reads several keys, it is a [snapshot].
//! - Any other runs *step by step*: one command after the other, and not atomically.
//!
//! The last way needs a keyspace that accepts it. Otherwise the transaction is refused while it is
//! queued, since some libraries overlook an error of `EXEC`. A keyspace that keeps siblings has
//! only the last way.
//!
//! A *program* is a list of commands on one key, which the store runs as one request. A *stamp*
//! identifies the state of a key: `WATCH` keeps it, and the program of `EXEC` runs only if the key
//! still has it.
//!
//! `ParsedCommand::Own` is a command that the Redis port runs itself, such as `SCAN`, and `Keys`
//! one that runs as a program. `refuse_several` returns the error `CROSSSLOT`, and
//! `require_agreement` fails in a keyspace that keeps siblings. Both report the refusal to the
//! operators.

use bytes::Bytes;
use dynamokv_redis_core::{Answer, Command, Program, Reply, Stamp};
use dynamokv_security::Access;
use dynamokv_serve::{Charge, Purpose};

use crate::client::{Client, REQUEST_BYTES_MAX};
use crate::fault::Fault;
use crate::gathered::check_length;
use crate::keyspace::Keyspace;
use crate::parsed_command::{ParsedCommand, Verb};
use crate::several::{Named, can_run};
use crate::{crdt, heavy, snapshot};

/// The commands since `MULTI`.
#[derive(Default)]
pub(crate) struct Transaction {
    /// The queued commands. An `Err` is the error of a script, which Redis reports only at `EXEC`.
    commands: Vec<Result<ParsedCommand, Reply>>,
    bytes: usize,
    /// Whether a command was refused while it was queued, so that `EXEC` must fail.
    has_failed: bool,
    /// The error for all further commands, after one that Redis would have queued. A library may
    /// raise it without ending the transaction, and then take each `QUEUED` for a success.
    lasting_error: Option<Reply>,
    /// Why the memory budget has discarded it between two commands. The client learns that only
    /// from `EXEC`.
    refusal: Option<dynamokv_serve::Error>,
    /// A key that it names or watches; the empty one only if there is no other.
    key: Option<Bytes>,
    /// Whether a command uses another key, or all keys.
    has_other_keys: bool,
    /// Whether a command cannot be part of a snapshot.
    needs_steps: bool,
    /// The store's answer to an empty program, which tells whether the keyspace has stamps and
    /// accepts steps. It is fetched once the transaction has several keys.
    rules: Option<Answer>,
    /// Whether the keyspace keeps siblings, so that even one key goes step by step.
    has_only_steps: bool,
}

/// The state of a connection after `WATCH`. Only one key can be watched.
pub(crate) enum Watch {
    Key {
        keyspace: String,
        key: Bytes,
        stamp: Stamp,
    },
    /// `WATCH` has failed. A client that has not waited for the error must not run its transaction
    /// unguarded.
    Failed,
}

const DISCARDED: &str = "EXECABORT Transaction discarded because of previous errors.";

impl Transaction {
    /// Begins a transaction in the selected keyspace.
    pub(crate) fn new(watch: Option<&Watch>, selected: &str) -> Self {
        let mut transaction = Self::default();
        if let Some(Watch::Key { keyspace, key, .. }) = watch {
            transaction.key = Some(key.clone());
            transaction.has_other_keys = keyspace != selected;
        }
        transaction
    }

    /// Returns the bytes of memory that the queued commands take.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Drops the commands, since the memory budget has no room for them.
    pub(crate) fn refuse(&mut self, error: dynamokv_serve::Error) {
        *self = Self {
            has_failed: true,
            refusal: Some(error),
            ..Self::default()
        };
    }

    /// Drops the queued commands after an error, so that `EXEC` fails.
    fn fail(&mut self, fault: &Fault) {
        // These errors come from this store, where Redis would have queued the command.
        let is_ours = match fault {
            Fault::Reply(Reply::Error(text)) => text.starts_with(b"CROSSSLOT"),
            _ => true,
        };
        *self = Self {
            has_failed: true,
            lasting_error: self.lasting_error.take().or(is_ours.then(|| fault.reply())),
            ..Self::default()
        };
    }

    /// Checks a command and queues it.
    async fn add(&mut self, parsed: ParsedCommand, keyspace: Keyspace<'_>) -> Result<(), Fault> {
        let words = match &parsed {
            ParsedCommand::Own(Verb::Auth | Verb::Hello | Verb::Select, _) => {
                return Err(Fault::new("ERR Command not allowed inside a transaction"));
            }
            ParsedCommand::Unsupported(name, error) => {
                keyspace.report(name).await;
                return Err(error.clone().into());
            }
            _ if self.has_failed => return Ok(()),
            ParsedCommand::Own(_, words) => words,
            ParsedCommand::Keys(command) => command.words(),
        };
        let bytes = words.iter().map(|word| word.len() + size_of::<Bytes>());
        self.bytes += bytes.sum::<usize>() + size_of::<ParsedCommand>();
        if self.bytes > REQUEST_BYTES_MAX {
            return Err(Fault::new("ERR the transaction exceeds 65 MiB; split it"));
        }

        // `resolve` turns `EVALSHA` into `EVAL`. `can_run` accepts a command that has at most one
        // key, or can go key by key.
        match keyspace.resolve(parsed).await {
            Ok(ParsedCommand::Keys(command)) if !can_run(&command) => {
                return Err(keyspace.refuse_several(command.spec().name).await);
            }
            Ok(parsed) => {
                if let ParsedCommand::Keys(command) = &parsed {
                    self.check_siblings(command, keyspace).await?;
                }
                self.note_keys(&parsed);
                self.commands.push(Ok(parsed));
            }
            Err(Fault::Reply(error)) => self.commands.push(Err(error)),
            Err(fault) => return Err(fault),
        }
        Ok(())
    }

    /// Fails if the keyspace keeps siblings, and cannot run the command as a step.
    async fn check_siblings(
        &mut self,
        command: &Command,
        keyspace: Keyspace<'_>,
    ) -> Result<(), Fault> {
        if !keyspace.database.may_keep_siblings() {
            return Ok(());
        }

        let name = command.spec().name;
        // Only some commands work with siblings.
        if !crdt::is_served(name) {
            Box::pin(keyspace.require_agreement(name)).await?;
        }
        if !self.has_only_steps {
            // This fails if the keyspace keeps siblings, and lacks the setting `non-atomic`. If it
            // has both, even one key is treated like several.
            self.has_only_steps = Box::pin(keyspace.has_only_steps()).await?;
            self.has_other_keys |= self.has_only_steps;
        }
        Ok(())
    }

    /// Notes the keys of a command, which decide in which way the transaction can run.
    fn note_keys(&mut self, parsed: &ParsedCommand) {
        use Verb::{DbSize, FlushAll, FlushDb, Keys, RandomKey, Scan};
        match parsed {
            ParsedCommand::Keys(command) => {
                self.needs_steps |= !snapshot::can_read(command);
                for key in command.keys() {
                    let known = self.key.get_or_insert_with(|| key.clone());
                    self.has_other_keys |= known != key;
                    if known.is_empty() {
                        known.clone_from(key);
                    }
                }
            }
            ParsedCommand::Own(DbSize | FlushAll | FlushDb | Keys | RandomKey | Scan, _) => {
                self.has_other_keys = true;
                self.needs_steps = true;
            }
            _ => {}
        }
    }

    /// Fails if the commands so far have several keys, and no way to run.
    async fn check_keys(&mut self, keyspace: Keyspace<'_>, watches: bool) -> Result<(), Fault> {
        let Some(key) = self.key.as_ref().filter(|_| self.has_other_keys) else {
            return Ok(());
        };
        if watches {
            return Err(keyspace.refuse_several("watch").await);
        }

        if self.has_only_steps {
            return Ok(());
        }

        if self.rules.is_none() {
            // `look` runs a program without commands.
            self.rules = Some(keyspace.look(key).await?);
        }
        match self.is_snapshot() || self.may_go_by_steps() {
            true => Ok(()),
            false => Err(keyspace.refuse_several("multi").await),
        }
    }

    fn is_snapshot(&self) -> bool {
        !self.needs_steps && self.rules.as_ref().is_some_and(|it| it.stamp.is_some())
    }

    fn may_go_by_steps(&self) -> bool {
        self.rules.as_ref().is_some_and(|it| it.is_non_atomic)
    }

    /// Runs the commands that have keys atomically, and returns their replies. The list is empty if
    /// they must go step by step. Returns `None` if the watched key has changed.
    async fn run_atomically(
        &self,
        keyspace: Keyspace<'_>,
        watched: Option<Stamp>,
    ) -> Result<Option<Vec<Bytes>>, Fault> {
        let commands: Vec<_> = self.commands.iter().filter_map(with_keys).collect();
        if let Some(key) = self.key.as_ref().filter(|_| !self.has_other_keys) {
            let copy = || commands.iter().copied().cloned().collect();
            // `by_size` keeps a long copy from holding up other clients.
            let commands = keyspace.by_size(commands.len(), copy).await?;
            let mut program = Program::new(commands, keyspace.protocol);
            program.watched = watched;
            let answer = keyspace.run(key, &program).await?;
            return Ok((!answer.is_aborted).then_some(answer.replies));
        }
        if !self.is_snapshot() {
            return Ok(Some(Vec::new()));
        }

        match keyspace.snapshot(&commands).await? {
            None if !self.may_go_by_steps() => Err(Fault::not_applied(
                "the keys of the transaction kept changing while they were read; send it again, or read them without MULTI",
            )),
            replies => Ok(Some(replies.unwrap_or_default())),
        }
    }
}

impl Client<'_> {
    /// Runs `WATCH`. Watching the same key again keeps its first stamp.
    pub(crate) async fn begin_watch(
        &mut self,
        keys: &[Bytes],
        access: &Access,
    ) -> Result<Reply, Fault> {
        // Each early return leaves the watch failed, so that `EXEC` does not run unguarded.
        let before = self.watch.replace(Watch::Failed);
        let selected = self.keyspace(access);
        selected.require_agreement("watch").await?;

        self.watch = match (Named::of(keys.iter()), &before) {
            (Named::One(key), None) => {
                let stamp = selected.look(key).await?.stamp.ok_or_else(|| {
                    Fault::new(
                        "ERR 'watch' needs agreement between the replicas, but in this keyspace the last writer wins; use a linearizable keyspace",
                    )
                })?;
                Some(Watch::Key {
                    keyspace: selected.name.to_owned(),
                    key: key.clone(),
                    stamp,
                })
            }
            (Named::One(_), Some(Watch::Failed)) => before,
            (Named::One(named), Some(Watch::Key { keyspace, key, .. }))
                if keyspace == selected.name && key == named =>
            {
                before
            }
            _ => return Err(selected.refuse_several("watch").await),
        };
        Ok(Reply::OK)
    }

    /// Takes a command while a transaction is open.
    pub(crate) async fn continue_transaction(
        &mut self,
        parsed: Result<ParsedCommand, Reply>,
    ) -> Result<Bytes, Fault> {
        let mut open = self.transaction.take().unwrap_or_default();
        let reply = match parsed {
            Ok(ParsedCommand::Own(Verb::Exec, _)) => return Box::pin(self.execute(open)).await,
            Ok(ParsedCommand::Own(Verb::Discard, _)) => {
                self.watch = None;
                return Ok(Reply::OK.encoded(self.protocol));
            }
            Ok(ParsedCommand::Own(Verb::Multi, _)) => {
                Err(Fault::new("ERR MULTI calls can not be nested"))
            }
            Ok(ParsedCommand::Own(Verb::Watch, _)) => {
                Err(Fault::new("ERR WATCH inside MULTI is not allowed"))
            }
            parsed => self
                .queue(parsed, &mut open)
                .await
                .inspect_err(|fault| open.fail(fault)),
        };
        self.transaction = Some(open);
        Ok(reply?.encoded(self.protocol))
    }

    async fn queue(
        &self,
        parsed: Result<ParsedCommand, Reply>,
        open: &mut Transaction,
    ) -> Result<Reply, Fault> {
        if let Some(error) = &open.lasting_error {
            return Err(error.clone().into());
        }

        let parsed = parsed?;
        let access = self.access().await?;
        let keyspace = self.keyspace(&access);

        open.add(parsed, keyspace).await?;
        open.check_keys(keyspace, self.watch.is_some()).await?;
        Ok(Reply::status("QUEUED"))
    }

    /// Runs `EXEC`, and returns the encoded array of replies.
    async fn execute(&mut self, transaction: Transaction) -> Result<Bytes, Fault> {
        let watch = self.watch.take();
        if let Some(error) = &transaction.refusal {
            return Err(Fault::new(format!(
                "EXECABORT Transaction discarded because of: OOM {error}"
            )));
        }
        let watched = match watch {
            _ if transaction.has_failed => return Err(Fault::new(DISCARDED)),
            None => None,
            Some(Watch::Key { stamp, .. }) if !transaction.has_other_keys => Some(stamp),
            Some(_) => return Err(Fault::new(DISCARDED)),
        };
        let access = self.access().await?;
        let keyspace = self.keyspace(&access);
        let Some(decided) = transaction.run_atomically(keyspace, watched).await? else {
            return Ok(Reply::NullArray.encoded(self.protocol));
        };

        // Collect the replies in order. The commands that have not run atomically run now, one by
        // one. The charge counts the growing reply against the memory budget.
        let mut out = format!("*{}\r\n", transaction.commands.len()).into_bytes();
        out.reserve_exact(decided.iter().map(Bytes::len).sum());
        let mut charge = keyspace.account.charge(Purpose::Reply);
        let mut decided = decided.into_iter();
        let has_written = transaction.needs_steps && decided.len() > 0;
        for (done, parsed) in transaction.commands.into_iter().enumerate() {
            let reply = match (with_keys(&parsed).and_then(|_| decided.next()), parsed) {
                (Some(reply), _) => Ok(reply),
                (None, Ok(parsed)) => {
                    match charge.reserve(out.len() + Charge::OPERATION_BYTES).await {
                        Ok(()) => self.run(parsed, &access).await,
                        Err(error) => Err(error.into()),
                    }
                }
                (None, Err(error)) => Err(error.into()),
            };
            // An error of the store ends the steps: a later command may depend on this one. But
            // once an atomic program has written, its replies must reach the client, so the error
            // becomes one of them.
            let reply = match reply {
                Ok(reply) => check_length(out.len() + reply.len()).map(|()| reply),
                Err(fault @ Fault::Store(_)) if !has_written => Err(fault),
                Err(fault) => Ok(fault.reply().encoded(self.protocol)),
            };
            let reply = reply.map_err(|fault| match done {
                0 => fault,
                1 => fault.after("the first command has run"),
                _ => fault.after(&format!("the first {done} commands have run")),
            })?;
            heavy::append(&mut out, &reply).await;
            charge.set(out.len());
        }
        Ok(out.into_boxed_slice().into())
    }
}

fn with_keys(parsed: &Result<ParsedCommand, Reply>) -> Option<&Command> {
    match parsed {
        Ok(ParsedCommand::Keys(command)) if command.keys().next().is_some() => Some(command),
        _ => None,
    }
}
