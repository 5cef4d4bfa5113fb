use prost::Message;

use super::{Effect, Function, refuse};
use crate::{Register, Verdict};

/// Takes the place of a write as its retry, and refuses. If that write has come first, its answer
/// is found instead.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Settle {}

impl Function for Settle {
    const NAME: &'static str = "settle";

    fn apply(&self, _: &Register) -> Effect {
        refuse(Verdict::Settled)
    }
}
