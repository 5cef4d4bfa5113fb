//! The register function that brings back an old value, as from a backup, while clients may be
//! using the key.
//!
//! A value with an expiry may be a *lease*: a client may hold a lock by it. A *copy* is a value
//! whose version in the backup the register remembers, as its `Origin`. So a later restore can tell
//! it from a client's write.

use bytes::Bytes;
use prost::Message;

use super::{Effect, Function, Restore};
use crate::Register;
use crate::origin::Origin;

/// As [`Restore`], for a key that clients may be using. It never shortens the expiry of a value,
/// since a client may hold a lock until then.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Recover {
    /// The value, and whether a present one stays.
    #[prost(message, required, tag = "1")]
    pub restore: Restore,
    /// Whether a deleted key stays deleted if its version is above that of the old value.
    #[prost(bool, tag = "2")]
    pub keeps_deletes: bool,
    /// Whether a value that has an expiry stays.
    #[prost(bool, tag = "3")]
    pub keeps_leases: bool,
    /// Whether the value is a copy, and no new write. It replaces the copy of an earlier version,
    /// unless a client has changed that, or it may be a lease. Earlier releases ignore this field
    /// and the next.
    #[doc(hidden)]
    #[prost(bool, tag = "4")]
    pub is_copy: bool,
    /// Whether a deleted key stays deleted if this very version was copied into it before. A
    /// restore that is continued then does not undo a client's delete.
    #[doc(hidden)]
    #[prost(bool, tag = "5")]
    pub is_continued: bool,
    /// Whether the caller knows the answer [`OUTDATED`](Self::OUTDATED).
    #[doc(hidden)]
    #[prost(bool, tag = "6")]
    pub tells_outdated: bool,
}

impl Recover {
    /// The answer if the key keeps another value, or a delete. The others are those of [`Restore`].
    pub const KEPT: Bytes = Bytes::from_static(b"kept");
    /// The answer if the key keeps the copy of an earlier version, only because it may be a lease.
    #[doc(hidden)]
    pub const OUTDATED: Bytes = Bytes::from_static(b"outdated");

    /// Decides without regard to earlier copies.
    fn recover(&self, found: &Register) -> Effect {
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

        // Keep the later of the two expiries. If either value never expires, neither does the
        // result.
        let mut lasting = self.restore.clone();
        let both = old.expires_ms.zip(found.expires_ms);
        lasting.old.expires_ms = both.map(|(old_ms, found_ms)| old_ms.max(found_ms));
        lasting.apply(found)
    }
}

impl Function for Recover {
    const NAME: &'static str = "recover";

    fn apply(&self, found: &Register) -> Effect {
        if !self.is_copy {
            return self.recover(found);
        }

        let old = &self.restore.old;
        // The key is unchanged since its last copy, and that copy is older than this value.
        let is_outdated = |origin: Origin| {
            origin.copy_version == found.version && origin.source_version < old.version
        };
        let differs = found.body.is_some()
            && (found.body != old.body || found.content_type != old.content_type);

        let effect = match Origin::of(found) {
            Some(origin) if is_outdated(origin) && found.expires_ms.is_none() => {
                let answer = found.body.as_ref().map(|_| Restore::REPLACED);
                Effect::Restore(old.clone(), answer.unwrap_or_default())
            }
            Some(origin) if is_outdated(origin) && differs && self.tells_outdated => {
                Effect::Answer(Self::OUTDATED)
            }
            Some(origin)
                if self.is_continued
                    && found.body.is_none()
                    && origin.source_version == old.version =>
            {
                Effect::Answer(Self::KEPT)
            }
            _ => self.recover(found),
        };

        // `Copy` writes as `Restore` does, and also records the `Origin`.
        match effect {
            Effect::Restore(old, answer) => Effect::Copy(old, answer),
            other => other,
        }
    }
}
