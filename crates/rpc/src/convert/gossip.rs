//! Converts gossip messages to protobuf and back. Protobuf only wraps the bytes that the gossip
//! crate has encoded.

use bytes::Bytes;
use dynamokv_gossip::Message;

use crate::{Error, Result, pb};

impl From<Message> for pb::GossipMessage {
    fn from(message: Message) -> Self {
        Self {
            message: Bytes::from(message.encode()),
        }
    }
}

impl TryFrom<pb::GossipMessage> for Message {
    type Error = Error;

    fn try_from(message: pb::GossipMessage) -> Result<Self> {
        Message::decode(&message.message).map_err(|error| Error::Malformed {
            message: "GossipMessage",
            reason: error.to_string(),
        })
    }
}
