//! `MULTI` and `WATCH`. A transaction on one key is one program.

use bytes::Bytes;
use dynamokv_redis_core::{Command, Program, Reply, Stamp};
use dynamokv_security::Access;

use crate::client::{Client, REQUEST_BYTES_MAX};
use crate::fault::Fault;
use crate::order::{Order, Verb};
use crate::several::{Named, check_length};

/// The orders since `MULTI`.
#[derive(Default)]
pub(crate) struct Transaction {
    orders: Vec<Order>,
    bytes: usize,
    has_failed: bool,
}

pub(crate) enum Watch {
    Key {
        keyspace: String,
        key: Bytes,
        stamp: Stamp,
    },
    /// A client that has not waited for the error must not run its transaction unguarded.
    Failed,
}

const DISCARDED: &str = "EXECABORT Transaction discarded because of previous errors.";
const ONE_KEY: &str = "a transaction can watch one key, and then use only that key";

impl Transaction {
    fn add(&mut self, order: Result<Order, Reply>) -> Result<Reply, Fault> {
        let order = order?;
        let words = match &order {
            Order::Own(Verb::Auth | Verb::Hello | Verb::Select, _) => {
                return Err(Fault::new("ERR Command not allowed inside a transaction"));
            }
            Order::Own(_, words) => words,
            Order::Keys(command) => command.words(),
        };
        let bytes = words.iter().map(|word| word.len() + size_of::<Bytes>());
        self.bytes += bytes.sum::<usize>() + size_of::<Order>();
        if self.bytes > REQUEST_BYTES_MAX {
            return Err(Fault::new("ERR the transaction exceeds 65 MiB; split it"));
        }
        self.orders.push(order);
        Ok(Reply::status("QUEUED"))
    }
}

impl Client<'_> {
    pub(crate) async fn begin_watch(
        &mut self,
        keys: &[Bytes],
        access: &Access,
    ) -> Result<Reply, Fault> {
        let before = self.watch.replace(Watch::Failed);
        let (selected, several) = (self.keyspace(access), || {
            Fault::new(format!("ERR {ONE_KEY}"))
        });
        let Named::One(key) = Named::of(keys.iter()) else {
            return Err(several());
        };
        self.watch = match &before {
            Some(Watch::Key { keyspace, key: watched, .. }) => {
                (keyspace == selected.name && watched == key).then_some(()).ok_or_else(several)?;
                before
            }
            Some(Watch::Failed) => before,
            None => Some(Watch::Key {
                stamp: selected.look(key).await?.stamp.ok_or_else(|| {
                    Fault::new(
                        "ERR 'watch' needs agreement between the replicas, but in this keyspace the last writer wins; use a linearizable keyspace",
                    )
                })?,
                keyspace: selected.name.to_owned(),
                key: key.clone(),
            }),
        };
        Ok(Reply::OK)
    }

    /// Takes an order while a transaction is open.
    pub(crate) async fn continue_transaction(
        &mut self,
        order: Result<Order, Reply>,
    ) -> Result<Bytes, Fault> {
        let mut open = self.transaction.take().unwrap_or_default();
        let reply = match order {
            Ok(Order::Own(Verb::Exec, _)) => return Box::pin(self.execute(open)).await,
            Ok(Order::Own(Verb::Discard, _)) => {
                self.watch = None;
                return Ok(Reply::OK.encoded(self.protocol));
            }
            Ok(Order::Own(Verb::Multi, _)) => Err(Fault::new("ERR MULTI calls can not be nested")),
            Ok(Order::Own(Verb::Watch, _)) => {
                Err(Fault::new("ERR WATCH inside MULTI is not allowed"))
            }
            order => open.add(order).inspect_err(|_| open.has_failed = true),
        };
        self.transaction = Some(open);
        Ok(reply?.encoded(self.protocol))
    }

    async fn execute(&mut self, transaction: Transaction) -> Result<Bytes, Fault> {
        let watched = match self.watch.take() {
            _ if transaction.has_failed => return Err(Fault::new(DISCARDED)),
            Some(Watch::Failed) => return Err(Fault::new(DISCARDED)),
            Some(Watch::Key {
                keyspace,
                key,
                stamp,
            }) => Some((keyspace, key, stamp)),
            None => None,
        };
        let access = self.access().await?;
        let keyspace = self.keyspace(&access);
        let orders = transaction.orders.into_iter();
        let orders: Vec<_> = orders.map(|it| self.front.scripts.resolve(it)).collect();
        let commands = || orders.iter().filter_map(with_keys);
        let keys = watched.iter().map(|(_, key, _)| key);
        let named = Named::of(keys.chain(commands().flat_map(Command::keys)));
        let is_alone = !orders.iter().any(is_of_all_keys)
            && watched
                .as_ref()
                .is_none_or(|(name, ..)| name == keyspace.name);
        let decided = match named {
            Named::None => Vec::new(),
            Named::One(key) if is_alone => {
                let mut program = Program::new(commands().cloned().collect(), self.protocol);
                program.watched = watched.as_ref().map(|(.., stamp)| *stamp);
                match keyspace.run(key, &program).await? {
                    answer if answer.is_aborted => {
                        return Ok(Reply::NullArray.encoded(self.protocol));
                    }
                    answer => answer.replies,
                }
            }
            _ if watched.is_some() => return Err(Fault::new(format!("EXECABORT {ONE_KEY}"))),
            Named::One(key) | Named::Several(key) => {
                keyspace.check_non_atomic(key, "MULTI").await?;
                Vec::new()
            }
        };
        let (mut out, mut decided) = (
            format!("*{}\r\n", orders.len()).into_bytes(),
            decided.into_iter(),
        );
        for (done, order) in orders.into_iter().enumerate() {
            let reply = match (with_keys(&order).and_then(|_| decided.next()), order) {
                (Some(reply), _) => Ok(reply),
                (None, Ok(order)) => self.run(order, &access).await,
                (None, Err(error)) => Err(error.into()),
            };
            // An error of the store ends it: a later command may depend on this one.
            let reply = match reply {
                Ok(reply) => check_length(out.len() + reply.len()).map(|()| reply),
                Err(Fault::Reply(error)) => Ok(error.encoded(self.protocol)),
                Err(fault) => Err(fault),
            };
            out.extend_from_slice(&reply.map_err(|fault| match done {
                0 => fault,
                _ => fault.after(&format!("the first {done} commands have run")),
            })?);
        }
        Ok(out.into())
    }
}

fn with_keys(order: &Result<Order, Reply>) -> Option<&Command> {
    match order {
        Ok(Order::Keys(command)) if command.keys().next().is_some() => Some(command),
        _ => None,
    }
}

fn is_of_all_keys(order: &Result<Order, Reply>) -> bool {
    use Verb::{DbSize, FlushAll, FlushDb, Keys, RandomKey, Scan};
    matches!(
        order,
        Ok(Order::Own(
            DbSize | FlushAll | FlushDb | Keys | RandomKey | Scan,
            _
        ))
    )
}
