use bytes::Bytes;
use prost::Message;

use super::{Effect, Function, Restore};
use crate::Register;

/// As [`Restore`], for a key that clients may be using. It never shortens the expiry of a value,
/// since a client may hold a lock until then.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Recover {
    /// The value, and whether a present one stays.
    #[prost(message, required, tag = "1")]
    pub restore: Restore,
    /// Whether a key stays deleted if that is later than the value.
    #[prost(bool, tag = "2")]
    pub keeps_deletes: bool,
    /// Whether a value that has an expiry stays.
    #[prost(bool, tag = "3")]
    pub keeps_leases: bool,
}

impl Recover {
    /// The answer if the key keeps another value, or a delete. The others are those of [`Restore`].
    pub const KEPT: Bytes = Bytes::from_static(b"kept");
}

impl Function for Recover {
    const NAME: &'static str = "recover";

    fn apply(&self, found: &Register) -> Effect {
        let old = &self.restore.old;
        if found.body.is_none() {
            if self.keeps_deletes && found.version > old.version {
                return Effect::Answer(Self::KEPT);
            }
            return self.restore.apply(found);
        }

        if self.restore.keeps_present || self.keeps_leases && found.expires_ms.is_some() {
            let is_same = found.body == old.body && found.content_type == old.content_type;
            return Effect::Answer(if is_same {
                Restore::UNCHANGED
            } else {
                Self::KEPT
            });
        }

        // No expiry is the latest of all.
        let mut lasting = self.restore.clone();
        let both = old.expires_ms.zip(found.expires_ms);
        lasting.old.expires_ms = both.map(|(old_ms, found_ms)| old_ms.max(found_ms));
        lasting.apply(found)
    }
}
