//! The register function for compare-and-set: it wraps another function in a check of the version.

use prost::Message;

use super::{Call, Effect, Function, refuse};
use crate::{Register, Verdict};

/// Runs another function if the key has a version.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IfVersion {
    #[prost(uint64, tag = "1")]
    pub(super) version: u64,
    #[prost(message, required, tag = "2")]
    then: Call,
}

impl IfVersion {
    /// Creates the condition. A key that does not exist has version 0.
    pub fn new(version: u64, then: Call) -> Self {
        Self { version, then }
    }
}

impl Function for IfVersion {
    const NAME: &'static str = "if-version";

    fn apply(&self, found: &Register) -> Effect {
        if found.present_version() == self.version {
            self.then.apply(found)
        } else {
            refuse(Verdict::VersionDiffers)
        }
    }
}
