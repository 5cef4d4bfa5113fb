//! Former names, for programs that still use them.

// The note of each says what to use instead.
#![allow(missing_docs)]

use std::sync::Arc;

use dynamokv_ring::Token;

use crate::{Error, QuorumMode, RECOVERING, View, WritePlan};

#[deprecated(since = "0.1.0", note = "renamed to `RECOVERING`")]
pub const FORGOTTEN: &str = RECOVERING;

impl View {
    #[deprecated(since = "0.1.0", note = "renamed to `is_recovering`")]
    pub fn may_have_forgotten(&self, token: Token) -> bool {
        self.is_recovering(token)
    }
}

impl WritePlan {
    #[deprecated(since = "0.1.0", note = "use `of`, whose error is a `QuorumError`")]
    pub fn new(
        view: &Arc<View>,
        token: Token,
        quorum: usize,
        mode: QuorumMode,
    ) -> Result<Self, Error> {
        Ok(Self::of(view, token, &[quorum; 2], mode)?)
    }

    #[deprecated(since = "0.1.0", note = "use `of`, whose error is a `QuorumError`")]
    pub fn for_rings(
        view: &Arc<View>,
        token: Token,
        quorums: &[usize],
        mode: QuorumMode,
    ) -> Result<Self, Error> {
        Ok(Self::of(view, token, quorums, mode)?)
    }
}
