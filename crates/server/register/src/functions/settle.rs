//! The register function that *settles* a write: afterwards the write is known to be applied, or
//! can never be applied.

use prost::Message;

use super::{Effect, Function, refuse};
use crate::{Register, Verdict};

/// Ends the doubt about a write whose outcome is unknown.
///
/// It is sent as a retry of that write. If the write has come first, the caller gets its answer.
/// Otherwise this refuses, and the stored refusal keeps the write from being applied later.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Settle {}

impl Function for Settle {
    const NAME: &'static str = "settle";

    fn apply(&self, _: &Register) -> Effect {
        refuse(Verdict::Settled)
    }
}
