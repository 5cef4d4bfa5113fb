//! A register with its lease and its receipts. The *lease* is the ttl on the clock of the process
//! that has granted it. The *receipts* are the answers that are kept for retries.
//!
//! [`Register`] has no fields for these, so owners store and send them *packed* into its body,
//! together with the value. Version, media type and times stay in their fields.

use bytes::Bytes;
use prost::{DecodeError, Message};

use crate::Register;
use crate::lease::Lease;
use crate::receipts::Receipts;

/// The value of the field `Register::horizon` that marks a register as packed. In other registers
/// that field is a version or a ballot, which never gets this high.
const PACKED: u64 = u64::MAX;
/// The first byte of the field [`Packed::value`].
const VALUE_TAG: u8 = 0x0a;

/// The body of a packed register.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Packed {
    #[prost(bytes = "bytes", optional, tag = "1")]
    value: Option<Bytes>,
    #[prost(message, optional, tag = "2")]
    lease: Option<Lease>,
    /// Encoded, so that only a proposer has to read them.
    #[prost(bytes = "bytes", tag = "3")]
    receipts: Bytes,
}

/// An unpacked register, as a round works on it.
pub(crate) struct Content {
    /// Its body is the value.
    pub(crate) register: Register,
    pub(crate) lease: Option<Lease>,
    pub(crate) receipts: Receipts,
}

impl Content {
    /// Splits a stored register into its parts. `first_receipts` returns the receipts of a register
    /// that is not packed.
    pub(crate) fn unpack(
        mut register: Register,
        first_receipts: impl FnOnce(&Register) -> Receipts,
    ) -> Result<Self, DecodeError> {
        let Some(packed) = register.packed().transpose()? else {
            return Ok(Self {
                receipts: first_receipts(&register),
                lease: None,
                register,
            });
        };

        register.body = packed.value;
        register.horizon = 0;
        Ok(Self {
            register,
            lease: packed.lease,
            receipts: Receipts::decode(packed.receipts)?,
        })
    }

    pub(crate) fn pack(self) -> Register {
        let packed = Packed {
            value: self.register.body,
            lease: self.lease,
            receipts: self.receipts.encode_to_vec().into(),
        };
        Register {
            body: Some(packed.encode_to_vec().into()),
            horizon: PACKED,
            ..self.register
        }
    }
}

impl Register {
    /// The bytes that readers get; `None` if the key does not exist. Use this instead of `body`,
    /// which in a packed register also has the lease and the receipts.
    pub fn value(&self) -> Option<Bytes> {
        // Each vote asks several times. A value is the first field, so the rest is not decoded.
        if self.is_packed()
            && let Some(body) = &self.body
            && let Some(mut rest) = body.strip_prefix(&[VALUE_TAG])
            && let Ok(length) = prost::decode_length_delimiter(&mut rest)
            && let Some(value) = rest.get(..length)
        {
            return Some(body.slice_ref(value));
        }

        match self.packed() {
            Some(Ok(packed)) => packed.value,
            _ => self.body.clone(),
        }
    }

    pub(crate) fn lease(&self) -> Option<Lease> {
        self.packed()?.ok()?.lease
    }

    pub(crate) fn is_packed(&self) -> bool {
        self.horizon == PACKED
    }

    fn packed(&self) -> Option<Result<Packed, DecodeError>> {
        let body = self.body.as_ref().filter(|_| self.is_packed())?;
        Some(Packed::decode(body.clone()))
    }
}
