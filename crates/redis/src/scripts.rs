//! The scripts that clients have sent to this process. Each travels whole to the owner of its key.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use dynamokv_redis_core::{Command, Group, Reply, check_script};
use parking_lot::Mutex;

use crate::fault::Fault;
use crate::listing::check_flush;
use crate::order::{Order, Verb, lower, unknown_subcommand};

/// Beyond it the oldest are forgotten. Clients send a script again after `NOSCRIPT`.
const BYTES_MAX: usize = 32 << 20;
/// What a script takes beside its source.
const BESIDE_BYTES: usize = 256;

pub(crate) struct Scripts {
    is_on: bool,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    sources: BTreeMap<Bytes, Bytes>,
    digests: BTreeMap<Bytes, Bytes>,
    /// The digests, oldest first.
    order: VecDeque<Bytes>,
    bytes: usize,
}

impl Scripts {
    pub(crate) fn new(is_on: bool) -> Self {
        let known = Mutex::default();
        Self { is_on, known }
    }

    /// Turns `EVALSHA` into `EVAL`, and remembers the script of that. Returns other orders as they
    /// are.
    pub(crate) fn resolve(&self, order: Order) -> Result<Order, Reply> {
        match order {
            Order::Keys(command) if command.spec().group == Group::Scripts => {
                self.load(&command.words()[1])?;
                Ok(Order::Keys(command))
            }
            Order::Own(verb @ (Verb::EvalSha | Verb::EvalShaRo), mut words) => {
                self.check_on()?;
                let missing = || Reply::error("NOSCRIPT No matching script. Please use EVAL.");
                words[1] = self.source(&words[1]).ok_or_else(missing)?;
                words[0] = ["eval", "eval_ro"][usize::from(verb == Verb::EvalShaRo)].into();
                Command::parse(words).map(Order::Keys)
            }
            other => Ok(other),
        }
    }

    /// Runs `SCRIPT`.
    pub(crate) fn command(&self, words: &[Bytes]) -> Result<Reply, Fault> {
        Ok(match (lower(&words[1]).as_str(), &words[2..]) {
            ("load", [source]) => Reply::Bulk(self.load(source)?),
            ("exists", digests @ [_, ..]) => {
                let exists = |digest| Reply::Integer(self.source(digest).is_some().into());
                Reply::Array(digests.iter().map(exists).collect())
            }
            ("flush", options) => {
                check_flush(options)?;
                *self.known.lock() = Known::default();
                Reply::OK
            }
            ("kill", []) => Reply::error("NOTBUSY No scripts in execution right now."),
            _ => unknown_subcommand(words),
        })
    }

    fn source(&self, digest: &Bytes) -> Option<Bytes> {
        let digest = lower(digest);
        self.known.lock().sources.get(digest.as_bytes()).cloned()
    }

    /// Returns the digest.
    fn load(&self, source: &Bytes) -> Result<Bytes, Reply> {
        self.check_on()?;
        if let Some(digest) = self.known.lock().digests.get(source) {
            return Ok(digest.clone());
        }
        let digest = Bytes::from(check_script(source)?.digest);
        // A copy, so that the buffer of the connection is released.
        let (source, known) = (Bytes::copy_from_slice(source), &mut *self.known.lock());
        while known.bytes + source.len() > BYTES_MAX
            && let Some(oldest) = known.order.pop_front()
        {
            let gone = known.sources.remove(&oldest).unwrap_or_default();
            known.bytes -= gone.len() + BESIDE_BYTES;
            known.digests.remove(&gone);
        }
        if !known.sources.contains_key(&digest) {
            known.bytes += source.len() + BESIDE_BYTES;
            known.order.push_back(digest.clone());
            known.sources.insert(digest.clone(), source.clone());
            known.digests.insert(source, digest.clone());
        }
        Ok(digest)
    }

    fn check_on(&self) -> Result<(), Reply> {
        let off = || Reply::error("ERR scripts are off here, by the setting `redis-scripts`");
        self.is_on.then_some(()).ok_or_else(off)
    }
}
