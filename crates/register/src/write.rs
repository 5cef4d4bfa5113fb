//! What a single write does to a register that has no receipts.
//!
//! The register lists the ids of its last writes. A write that finds its id there was applied
//! before. If it does not, but another attempt may have dropped out of the list or may still
//! arrive, its outcome is unknown: it is never applied twice.

use bytes::Bytes;
use dynamokv_storage::planted::{self, Bug};

use crate::{RecentWrite, Register};

/// Number of writes that a register remembers.
const RECENT_MAX: usize = 8;

/// A put or a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// Tells this write from all others to the key.
    pub id: u64,
    /// The new bytes; `None` deletes.
    pub body: Option<Bytes>,
    /// Their media type.
    pub content_type: Option<String>,
    /// Time of the write, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// When the bytes expire, in milliseconds since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// The [version](Register::present_version) that the key must have.
    pub if_version: Option<u64>,
    /// Whether another proposer may have applied this write, or still may.
    pub is_repeated: bool,
}

/// The effect of a write. It holds once a quorum has accepted the value: the new one, or else the
/// one that was found.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Decision {
    /// The write makes this value.
    Apply(Register),
    /// An earlier attempt has made this version.
    Applied(u64),
    /// The condition does not hold.
    Refuse,
    /// An earlier attempt may have been applied, and the register does not tell.
    Unknown,
}

impl Write {
    /// Decides the write at `ballot`. `proposed` is the first ballot at which this proposer has sent
    /// it in phase 2: another proposer may have completed that attempt.
    pub fn decide(&self, found: &Register, ballot: u64, proposed: Option<u64>) -> Decision {
        let earlier = found.recent.iter().find(|write| write.id == self.id);
        if let Some(earlier) = earlier.filter(|_| !planted::is(Bug::OwnWriteOverlooked)) {
            return Decision::Applied(earlier.version);
        }

        let present = found.present_version();
        // Versions only rise. So if the key still has the version of the condition, no attempt was
        // applied, and the condition lets at most one succeed.
        let is_untouched = present > 0 && self.if_version == Some(present);
        let is_in_doubt = self.is_repeated || proposed.is_some_and(|at| at <= found.horizon);
        if is_in_doubt && !is_untouched {
            Decision::Unknown
        } else if self.if_version.is_some_and(|wanted| wanted != present) {
            Decision::Refuse
        } else {
            Decision::Apply(self.after(found, ballot))
        }
    }

    fn after(&self, found: &Register, version: u64) -> Register {
        let excess = found.recent.len().saturating_sub(RECENT_MAX - 1);
        let (dropped, kept) = found.recent.split_at(excess);
        let id = self.id;
        Register {
            version,
            body: self.body.clone(),
            content_type: self.content_type.clone(),
            time_ms: self.time_ms,
            expires_ms: self.expires_ms,
            recent: [kept, &[RecentWrite { id, version }]].concat(),
            horizon: dropped
                .iter()
                .map(|write| write.version)
                .fold(found.horizon, u64::max),
        }
    }
}
