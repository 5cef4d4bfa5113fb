//! The result of a *scrub*, which reads all entries of an engine from the disk to find damage
//! early.

use bytes::Bytes;

use super::Family;

/// Result of one step of [`Engine::scrub`](super::Engine::scrub).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ScrubPage {
    /// Entries with the values that the disk has; `None` for a damaged one. A write may have
    /// replaced any of them since.
    pub entries: Vec<(Family, Bytes, Option<Bytes>)>,
    /// Bytes read from the disk; useful for a rate limit.
    pub bytes: u64,
    /// Where the next step continues; `None` at the end.
    pub next: Option<u64>,
}
