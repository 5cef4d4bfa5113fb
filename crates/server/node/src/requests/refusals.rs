//! Remembers the commands of Redis clients that were refused lately. Many libraries hide such
//! errors, so `services::health::redis` gossips these, and reports them to operators.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_storage::Keyspace;
use parking_lot::Mutex;
use tokio::time::Instant;

const KEPT_FOR: Duration = Duration::from_secs(600);
/// Greatest number of refusals that are kept. A further one displaces the oldest.
const REFUSALS_MAX: usize = 16;
const COMMAND_BYTES_MAX: usize = 24;

/// The time of the last refusal, by `KEYSPACE/COMMAND`.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<String, Instant>>);

impl Refusals {
    /// Notes a refusal. Any client can send one, so a text that is no name of a command is ignored.
    pub(super) fn note(&self, keyspace: &Keyspace, command: &str) {
        let is_name = (1..=COMMAND_BYTES_MAX).contains(&command.len())
            && command
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'_'));
        if !is_name {
            return;
        }

        let mut known = self.0.lock();
        known.insert(format!("{}/{command}", keyspace.as_str()), Instant::now());
        if known.len() > REFUSALS_MAX {
            let oldest = known.values().min().copied();
            known.retain(|_, at| Some(*at) != oldest);
        }
    }

    /// Returns the recent refusals as a value for gossip.
    pub(crate) fn encode(&self) -> String {
        let mut known = self.0.lock();
        known.retain(|_, at| at.elapsed() < KEPT_FOR);
        known.keys().cloned().collect::<Vec<_>>().join(" ")
    }

    /// Returns the keyspace and the command of each refusal in such a value.
    pub(crate) fn decode(text: &str) -> impl Iterator<Item = (Keyspace, &str)> {
        text.split(' ').filter_map(|refusal| {
            let (keyspace, command) = refusal.split_once('/')?;
            Some((Keyspace::new(keyspace).ok()?, command))
        })
    }
}
