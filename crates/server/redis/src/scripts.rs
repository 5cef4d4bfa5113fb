//! Caches the Lua scripts that clients have sent to this process, for each keyspace, and runs
//! `SCRIPT`. A script travels whole to the node that runs it, so `EVALSHA` is resolved here, by its
//! *digest*: the SHA-1 of the source.
//!
//! `admit(1)` has a node check the role of the caller, and count one command against the quota.
//! `by_size` keeps long work from holding up other clients.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use dynamokv_redis_core::{Command, Group, Reply, check_script};
use dynamokv_serve::Budget;
use parking_lot::Mutex;

use crate::fault::Fault;
use crate::keyspace::Keyspace;
use crate::listing::check_flush;
use crate::parsed_command::{ParsedCommand, Verb, lower, unknown_subcommand};

/// Greatest size of all scripts. Beyond it, the keyspace with the most forgets its oldest. Clients
/// send a script again after `NOSCRIPT`.
const BYTES_MAX: usize = 32 << 20;
/// What a script takes beside its source.
const BESIDE_BYTES: usize = 256;
/// The time of compiling a byte of source, in the unit of `Keyspace::by_size`: the time of sorting
/// or encoding one key.
const ELEMENTS_PER_BYTE: usize = 3;
/// The time of starting the compiler, in the same unit.
const ELEMENTS_OF_START: usize = 700;

#[derive(Default)]
pub(crate) struct Scripts(Mutex<BTreeMap<String, Cache>>);

/// The scripts of one keyspace.
#[derive(Default)]
struct Cache {
    /// The source of each digest.
    sources: BTreeMap<Bytes, Bytes>,
    /// The digest of each source, so that `EVAL` of a known script needs no compiler.
    digests: BTreeMap<Bytes, Bytes>,
    /// The digests, oldest first.
    order: VecDeque<Bytes>,
    bytes: usize,
}

impl Scripts {
    fn source(&self, keyspace: &str, digest: &[u8]) -> Option<Bytes> {
        let digest = lower(digest);
        let caches = self.0.lock();
        caches
            .get(keyspace)?
            .sources
            .get(digest.as_bytes())
            .cloned()
    }

    fn digest(&self, keyspace: &str, source: &[u8]) -> Option<Bytes> {
        self.0.lock().get(keyspace)?.digests.get(source).cloned()
    }

    fn insert(&self, keyspace: &str, digest: &Bytes, source: &[u8]) {
        let mut caches = self.0.lock();
        let cache = caches.entry(keyspace.to_owned()).or_default();
        cache.insert(digest, source);

        let bytes_max = BYTES_MAX.min(Budget::of_process().message_bytes_max() / 2);
        while caches.values().map(|cache| cache.bytes).sum::<usize>() > bytes_max
            && let Some(largest) = caches.values_mut().max_by_key(|cache| cache.bytes)
        {
            largest.forget_oldest();
        }
    }

    fn flush(&self, keyspace: &str) {
        self.0.lock().remove(keyspace);
    }
}

impl Cache {
    fn insert(&mut self, digest: &Bytes, source: &[u8]) {
        if self.sources.contains_key(digest) {
            return;
        }

        // A copy, so that the buffer of the connection is released.
        let source = Bytes::copy_from_slice(source);
        self.bytes += source.len() + BESIDE_BYTES;
        self.order.push_back(digest.clone());
        self.sources.insert(digest.clone(), source.clone());
        self.digests.insert(source, digest.clone());
    }

    fn forget_oldest(&mut self) {
        let oldest = self.order.pop_front();
        if let Some(source) = oldest.and_then(|digest| self.sources.remove(&digest)) {
            self.bytes -= source.len() + BESIDE_BYTES;
            self.digests.remove(&source);
        }
    }
}

impl Keyspace<'_> {
    /// Turns `EVALSHA` into `EVAL`, and remembers the script of that. Returns other commands as
    /// they are. A caller without a role neither reaches the compiler nor learns what is loaded.
    pub(crate) async fn resolve(&self, parsed: ParsedCommand) -> Result<ParsedCommand, Fault> {
        let scripts = &self.front.scripts;
        match parsed {
            ParsedCommand::Keys(command) if command.spec().group == Group::Scripts => {
                let source = &command.words()[1];
                if scripts.digest(self.name, source).is_none() {
                    self.admit(1).await?;
                    self.load(source).await?;
                }
                Ok(ParsedCommand::Keys(command))
            }
            ParsedCommand::Own(verb @ (Verb::EvalSha | Verb::EvalShaRo), mut words) => {
                self.check_scripts_on()?;
                let Some(source) = scripts.source(self.name, &words[1]) else {
                    self.admit(1).await?;
                    return Err(Fault::new("NOSCRIPT No matching script. Please use EVAL."));
                };
                words[0] = ["eval", "eval_ro"][usize::from(verb == Verb::EvalShaRo)].into();
                words[1] = source;
                Ok(ParsedCommand::Keys(Command::parse(words)?))
            }
            other => Ok(other),
        }
    }

    /// Runs `SCRIPT`.
    pub(crate) async fn script(&self, words: &[Bytes]) -> Result<Reply, Fault> {
        let scripts = &self.front.scripts;
        Ok(match (lower(&words[1]).as_str(), &words[2..]) {
            ("load", [source]) => {
                self.admit(1).await?;
                Reply::Bulk(self.load(source).await?)
            }
            ("exists", digests @ [_, ..]) => {
                self.admit(1).await?;
                let exists = |digest: &Bytes| {
                    Reply::Integer(scripts.source(self.name, digest).is_some().into())
                };
                let find_all = || digests.iter().map(exists).collect();
                Reply::Array(self.by_size(digests.len(), find_all).await?)
            }
            ("flush", options) => {
                check_flush(options)?;
                self.admit_write().await?;
                scripts.flush(self.name);
                Reply::OK
            }
            ("kill", []) => Reply::error("NOTBUSY No scripts in execution right now."),
            _ => unknown_subcommand(words),
        })
    }

    /// Compiles a script unless it is known, and returns its digest.
    async fn load(&self, source: &[u8]) -> Result<Bytes, Fault> {
        self.check_scripts_on()?;
        if let Some(digest) = self.front.scripts.digest(self.name, source) {
            return Ok(digest);
        }

        let script = self
            .by_size(ELEMENTS_OF_START + source.len() * ELEMENTS_PER_BYTE, || {
                check_script(source)
            })
            .await?;
        tokio::task::yield_now().await;
        let digest = Bytes::from(script?.digest);
        self.front.scripts.insert(self.name, &digest, source);
        Ok(digest)
    }

    fn check_scripts_on(&self) -> Result<(), Fault> {
        let off = || Fault::new("ERR scripts are off here, by the setting `redis-scripts`");
        self.front.config.runs_scripts.then_some(()).ok_or_else(off)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_displaces_and_flushes_only_its_own_scripts() {
        let scripts = Scripts::default();
        scripts.insert("modest", &"old".into(), b"return 1");
        for number in 0..40_u8 {
            scripts.insert("greedy", &number.to_string().into(), &vec![number; 1 << 20]);
        }
        let has = |keyspace, digest: &str| scripts.source(keyspace, digest.as_bytes()).is_some();
        assert!(has("greedy", "39") && !has("greedy", "0") && !has("greedy", "old"));

        scripts.flush("greedy");
        assert!(has("modest", "old") && !has("greedy", "39"));
    }
}
