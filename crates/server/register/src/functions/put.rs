//! The register function that writes or deletes the value of a linearizable key.

use bytes::Bytes;
use prost::Message;

use super::{Effect, Function, Ttl, refuse};
use crate::{Register, Verdict};

/// Replaces the value. The default is a delete.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Put {
    /// The new value; `None` deletes.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub body: Option<Bytes>,
    /// Its media type.
    #[prost(string, optional, tag = "2")]
    pub content_type: Option<String>,
    /// Its ttl in milliseconds; 0 means never.
    #[prost(uint64, tag = "3")]
    pub ttl_ms: u64,
    /// Whether it expires when the present value does, if there is one.
    #[prost(bool, tag = "4")]
    pub keeps_ttl: bool,
    /// Whether a key without a value refuses it.
    #[prost(bool, tag = "5")]
    pub needs_value: bool,
}

impl Function for Put {
    const NAME: &'static str = "put";

    fn apply(&self, found: &Register) -> Effect {
        let ttl = match (&found.body, &self.body) {
            (None, _) if self.needs_value => return refuse(Verdict::NoValue),
            (_, None) => Ttl::Never,
            (Some(_), _) if self.keeps_ttl => Ttl::Keep,
            _ => Ttl::of(self.ttl_ms),
        };
        Effect::Write {
            body: self.body.clone(),
            content_type: self.content_type.clone(),
            ttl,
            answer: Bytes::new(),
        }
    }
}
