//! Peer requests: the typed calls that one node makes to another. Each module declares its own by
//! [`peer_request!`], and `services::grpc::peer_requests` answers all of them.
//!
//! A peer request is encoded as a protobuf message with one field, whose number tells which kind of
//! request it is. Transports carry it as [`Request::Ask`].

use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_handoff::repair::{Request, Transport};
use dynamokv_ring::NodeId;
use prost::{DecodeError, Message};

use crate::base::Base;

/// What a node asks of another one.
pub(crate) trait PeerRequest: Message + Default {
    const NUMBER: u32;
    type Answer: Message + Default;

    /// Asks another node. One that does not know the request returns [`ReplicaError::Failed`].
    async fn ask(
        self,
        base: &Base,
        to: NodeId,
        timeout: Duration,
    ) -> Result<Self::Answer, ReplicaError> {
        self.ask_with(base, to, base.cluster.fence(), timeout).await
    }

    /// As [`ask`](Self::ask), with the fence of the view by which the node was chosen. A fence
    /// tells the receiver which ring the sender knows.
    async fn ask_with(
        self,
        base: &Base,
        to: NodeId,
        fence: Fence,
        timeout: Duration,
    ) -> Result<Self::Answer, ReplicaError> {
        let request = Request::Ask(self.encode_to_vec().into());
        let response = base.transport.call(to, fence, request, timeout).await?;
        Self::Answer::decode(Bytes::try_from(response)?).map_err(malformed)
    }

    /// Encodes the answer to this request.
    fn answer(answer: &Self::Answer) -> Bytes {
        answer.encode_to_vec().into()
    }
}

/// Declares a [`PeerRequest`]: its number, its name, the type of its content in Rust and in
/// protobuf, and the type of its answer.
macro_rules! peer_request {
    ($(#[$doc:meta])+ $number:tt: $name:ident($content:ty as $form:ident) -> $answer:ty) => {
        $(#[$doc])+
        #[derive(prost::Message)]
        pub(crate) struct $name(#[prost($form, required, tag = $number)] pub(crate) $content);

        impl $crate::base::peer_request::PeerRequest for $name {
            const NUMBER: u32 = $number;
            type Answer = $answer;
        }
    };
}
pub(crate) use peer_request;

/// Returns the number of an encoded peer request.
pub(crate) fn number_of(mut request: &[u8]) -> Result<u32, ReplicaError> {
    let (number, _) = prost::encoding::decode_key(&mut request).map_err(malformed)?;
    Ok(number)
}

fn malformed(error: DecodeError) -> ReplicaError {
    ReplicaError::Failed(error.to_string())
}
