//! The register function that renews the ttl of a value, as the holder of a lock does.

use prost::Message;

use super::{Effect, Function, Ttl, refuse};
use crate::{Register, Verdict};

/// Gives the value a new ttl.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Touch {
    #[prost(uint64, tag = "1")]
    ttl_ms: u64,
}

impl Touch {
    /// Creates a touch with a ttl in milliseconds; 0 means never.
    pub fn new(ttl_ms: u64) -> Self {
        Self { ttl_ms }
    }
}

impl Function for Touch {
    const NAME: &'static str = "touch";

    fn apply(&self, found: &Register) -> Effect {
        match found.body {
            Some(_) => Effect::Renew(Ttl::of(self.ttl_ms)),
            None => refuse(Verdict::NoValue),
        }
    }
}
