//! The sizes of messages, and their limits.

use bytes::Bytes;
use dynamokv::coordinator::{PutReply, ReplicaAnswer};
use dynamokv::gossip::Message as Gossip;
use dynamokv::handoff::repair;
use dynamokv::rpc::{PeerResponse, pb};
use prost::Message;
use tonic::{Code, Response, Status};

/// An answer on its way.
pub(crate) trait Reply {
    /// The bytes of its message.
    fn bytes(&self) -> usize;

    /// The bytes of all its messages.
    fn load(&self) -> usize {
        self.bytes()
    }
}

/// Errors are short.
impl<T: Reply, E> Reply for Result<T, E> {
    fn bytes(&self) -> usize {
        self.as_ref().map_or(0, Reply::bytes)
    }

    fn load(&self) -> usize {
        self.as_ref().map_or(0, Reply::load)
    }
}

impl<M: Message> Reply for Response<M> {
    fn bytes(&self) -> usize {
        self.get_ref().encoded_len()
    }
}

impl Reply for () {
    fn bytes(&self) -> usize {
        0
    }
}

impl Reply for Bytes {
    fn bytes(&self) -> usize {
        self.len()
    }
}

/// Gossip has a limit of its own, far below that of messages.
impl Reply for Option<Gossip> {
    fn bytes(&self) -> usize {
        0
    }
}

/// A large copy travels in parts.
impl Reply for ReplicaAnswer {
    fn bytes(&self) -> usize {
        0
    }

    fn load(&self) -> usize {
        let Self::Copy(copy) = self else {
            return 0;
        };
        let bodies = copy
            .state
            .values()
            .filter_map(|(_, value)| value.body.as_ref());
        bodies.map(Bytes::len).sum()
    }
}

impl Reply for PutReply {
    fn bytes(&self) -> usize {
        pb::ForwardedReply::from(self).encoded_len()
    }
}

impl Reply for PeerResponse {
    fn bytes(&self) -> usize {
        use repair::Response::{Accepted, Answer, Exchange, Items, Page};

        match self {
            Self::Repair(Accepted(flags)) | Self::Agreed(flags) => flags.len(),
            Self::Repair(Page(page)) => pb::ObjectPage::from(page).encoded_len(),
            Self::Repair(Exchange(answer)) => {
                pb::ExchangeTreesResponse::from(Ok(answer.clone())).encoded_len()
            }
            Self::Repair(Items(items)) => {
                pb::FetchItemsResponse::from(Ok(items.clone())).encoded_len()
            }
            Self::Repair(Answer(answer)) => answer.len(),
            Self::Keys(keys) => pb::FetchKeysResponse::from(Ok(keys.clone())).encoded_len(),
            Self::Done(_) => 1,
        }
    }
}

/// A message was not read, because it is too large. In the words of tonic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "Error, decoded message length too large: found {found} bytes, the limit is: {limit} bytes"
)]
pub(crate) struct TooLarge {
    found: usize,
    limit: usize,
}

impl TooLarge {
    /// Whether a message of `found` bytes is read where `limit` bytes are.
    ///
    /// # Errors
    /// It is not.
    pub(crate) fn check(found: usize, limit: usize) -> Result<(), Self> {
        if found > limit {
            return Err(Self { found, limit });
        }
        Ok(())
    }

    /// As the sender hears of it.
    pub(crate) fn status(self) -> Status {
        Status::new(Code::OutOfRange, self.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_itself_passes_and_one_byte_more_is_refused_in_the_words_of_tonic() {
        assert_eq!(TooLarge::check(8, 8), Ok(()));
        let refused = TooLarge::check(9, 8).map_err(TooLarge::status);
        let words = "Error, decoded message length too large: found 9 bytes, the limit is: 8 bytes";
        assert_eq!(
            refused.map_err(|status| (status.code(), status.message().to_owned())),
            Err((Code::OutOfRange, words.to_owned()))
        );
    }
}
