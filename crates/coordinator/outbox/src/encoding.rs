//! The encoding of a message in a store: MessagePack with the names of fields.
//!
//! Types take their human-readable form, because serde reads no other within untagged enums and
//! flattened fields.

use rmp_serde::{Deserializer, Serializer};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Error;

/// Encodes a body, and refuses one that could never be delivered.
pub fn encode<M: Serialize + DeserializeOwned>(body: &M) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let mut serializer = Serializer::new(&mut bytes)
        .with_struct_map()
        .with_human_readable();
    body.serialize(&mut serializer)
        .map_err(|cause| Error::Unencodable(cause.into()))?;
    match decode::<M>(&bytes) {
        Ok(_) => Ok(bytes),
        Err(cause) => Err(Error::Unencodable(
            format!("its type does not read what it writes: {cause}").into(),
        )),
    }
}

/// Decodes a body. The error is the cause for [`Error::undecodable`].
pub fn decode<M: DeserializeOwned>(
    bytes: &[u8],
) -> Result<M, Box<dyn std::error::Error + Send + Sync>> {
    let mut deserializer = Deserializer::from_read_ref(bytes).with_human_readable();
    Ok(M::deserialize(&mut deserializer)?)
}
