//! The register function that reads a linearizable key within a round of CASPaxos.

use prost::Message;

use super::{Effect, Function};
use crate::Register;

/// Answers the encoded [`Register`], with its value as the body.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Read {}

impl Function for Read {
    const NAME: &'static str = "read";

    fn apply(&self, found: &Register) -> Effect {
        // `recent` is the register's own bookkeeping, and no part of the value.
        let register = Register {
            recent: Vec::new(),
            ..found.clone()
        };
        Effect::Answer(register.encode_to_vec().into())
    }
}
