use bytes::Bytes;
use prost::Message;

use super::{Effect, Function};
use crate::Register;

/// Writes a value that the key, or another one, has had before: with its expiry, and with a version
/// above the old one.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Restore {
    /// The value. A time of 0 means that of the round.
    #[prost(message, required, tag = "1")]
    pub old: Register,
    /// Whether a key that has a value keeps it.
    #[prost(bool, tag = "2")]
    pub keeps_present: bool,
}

impl Restore {
    /// The answer if the key stays as it is.
    pub const UNCHANGED: Bytes = Bytes::from_static(b"unchanged");
    /// The answer if another value was replaced. That for a new key is empty.
    pub const REPLACED: Bytes = Bytes::from_static(b"replaced");
}

impl Function for Restore {
    const NAME: &'static str = "restore";

    fn apply(&self, found: &Register) -> Effect {
        let old = &self.old;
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
