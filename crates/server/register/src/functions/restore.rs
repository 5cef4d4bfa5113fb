//! The register function that writes back an old value, as from a backup.

use bytes::Bytes;
use prost::Message;

use super::{Effect, Function};
use crate::Register;

/// Writes a value that the key, or another one, has had before: with its expiry, and with a version
/// above the old one.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Restore {
    /// The value to write. If its `time_ms` is 0, it gets the time of the write.
    #[prost(message, required, tag = "1")]
    pub old: Register,
    /// Whether a key that has a value keeps it.
    #[prost(bool, tag = "2")]
    pub keeps_present: bool,
}

impl Restore {
    /// The answer if the key stays as it is.
    pub const UNCHANGED: Bytes = Bytes::from_static(b"unchanged");
    /// The answer if another value was replaced. The answer for a key without a value is empty.
    pub const REPLACED: Bytes = Bytes::from_static(b"replaced");
}

impl Function for Restore {
    const NAME: &'static str = "restore";

    fn apply(&self, found: &Register) -> Effect {
        let old = &self.old;
        // A restore that is repeated finds its own result, and makes no new version.
        let is_restored = (&found.body, &found.content_type) == (&old.body, &old.content_type)
            && found.expires_ms == old.expires_ms
            && found.version >= old.version;
        match found.body {
            Some(_) if self.keeps_present || is_restored => Effect::Answer(Self::UNCHANGED),
            Some(_) => Effect::Restore(old.clone(), Self::REPLACED),
            None => Effect::Restore(old.clone(), Bytes::new()),
        }
    }
}
