//! Converts the messages of anti-entropy to protobuf and back. By them, two replicas of a partition
//! compare their Merkle trees, and exchange the records that differ.
//!
//! A *sum* is the hash of a subtree, and a *place* is a subtree, named by the prefix of its tokens.
//! A *fence* tells which ring the sender knows. Lists of structs travel as one list for each field.
//!
//! A *token* is the hash of a key. A request for sums names *parents*: places, each with the prefix
//! length (`split`) of the subtrees whose sums are wanted. A *listing* has the hash of each record
//! in some ranges. A *difference* answers it with the records that the asker lacks, and the tokens
//! of those that the other replica wants.

use dynamokv_antientropy::{
    Difference, ExchangeRequest, ExchangeResponse, Item, Listing, Parent, Prefix, Ranges, Sums,
};
use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_handoff::Entry;
use dynamokv_ring::{NodeId, Token, TokenRange};

use super::fence::fence_from;
use super::{all, from_halves, halves, saturating_usize};
use crate::convert::{required, unreadable};
use crate::pb::exchange_trees_request::Question as Asked;
use crate::pb::exchange_trees_response::Outcome;
use crate::{Error, Result, pb};

impl From<(Fence, &ExchangeRequest<Entry>)> for pb::ExchangeTreesRequest {
    fn from((fence, question): (Fence, &ExchangeRequest<Entry>)) -> Self {
        let question = match question {
            ExchangeRequest::Overview { from, sum } => {
                let (sum_high, sum_low) = halves(*sum);
                Asked::Overview(pb::TreeOverview {
                    from: from.0,
                    sum_high,
                    sum_low,
                })
            }
            ExchangeRequest::Sums(parents) => Asked::Places(pb::TreePlaces {
                firsts: parents.iter().map(|at| at.prefix().first().0).collect(),
                lengths: parents
                    .iter()
                    .map(|at| at.prefix().length().into())
                    .collect(),
                splits: parents.iter().map(|at| at.split().into()).collect(),
            }),
            ExchangeRequest::List(listing) => Asked::Listing(listing.into()),
            ExchangeRequest::Push(entries) => Asked::Push(pb::Entries {
                entries: entries.iter().map(Into::into).collect(),
            }),
        };
        Self {
            fence: Some(fence.into()),
            question: Some(question),
        }
    }
}

impl TryFrom<pb::ExchangeTreesRequest> for (Fence, ExchangeRequest<Entry>) {
    type Error = Error;

    fn try_from(message: pb::ExchangeTreesRequest) -> Result<Self> {
        let question = match required("question", message.question)? {
            Asked::Overview(overview) => ExchangeRequest::Overview {
                from: NodeId(overview.from),
                sum: from_halves(overview.sum_high, overview.sum_low),
            },
            Asked::Places(places) => ExchangeRequest::Sums(parents(&places)?),
            Asked::Listing(listing) => ExchangeRequest::List(listing.try_into()?),
            Asked::Push(push) => ExchangeRequest::Push(all(push.entries)?),
        };
        Ok((fence_from(message.fence)?, question))
    }
}

fn parents(places: &pb::TreePlaces) -> Result<Vec<Parent>> {
    let count = places.firsts.len();
    if places.lengths.len() != count || places.splits.len() != count {
        return Err(length_mismatch("places"));
    }
    // A number beyond `u8` stays too large, and is refused below.
    let bits = |bits: u32| u8::try_from(bits).unwrap_or(u8::MAX);
    let lengths = places.lengths.iter().zip(&places.splits);
    let places = places.firsts.iter().zip(lengths);
    let parents = places.map(|(first, (length, split))| {
        let prefix = Prefix::new(Token(*first), bits(*length))?;
        Parent::new(prefix, bits(*split))
    });
    parents
        .collect::<Result<_, _>>()
        .map_err(|error| Error::field("places", error))
}

impl From<&Listing> for pb::TreeListing {
    fn from(listing: &Listing) -> Self {
        let items = listing.items();
        let (hashes_high, hashes_low) = items.iter().map(|item| halves(item.hash)).unzip();
        Self {
            range_firsts: listing.ranges().iter().map(|range| range.first.0).collect(),
            range_lasts: listing.ranges().iter().map(|range| range.last.0).collect(),
            tokens: items.iter().map(|item| item.token.0).collect(),
            hashes_high,
            hashes_low,
            bytes_max: listing.bytes_max() as u64,
            asker: listing.asker().map(|asker| asker.0),
        }
    }
}

impl TryFrom<pb::TreeListing> for Listing {
    type Error = Error;

    fn try_from(message: pb::TreeListing) -> Result<Self> {
        if message.range_firsts.len() != message.range_lasts.len()
            || message.tokens.len() != message.hashes_high.len()
        {
            return Err(length_mismatch("listing"));
        }
        let ranges = message.range_firsts.iter().zip(&message.range_lasts);
        let ranges = ranges.map(|(first, last)| TokenRange {
            first: Token(*first),
            last: Token(*last),
        });
        let hashes = hashes_from("listing", &message.hashes_high, &message.hashes_low)?;
        let items = message.tokens.iter().zip(hashes).map(|(token, hash)| Item {
            token: Token(*token),
            hash,
        });
        let bytes_max = saturating_usize(message.bytes_max);
        Ranges::checked(ranges.collect())
            .and_then(|ranges| Self::new(ranges, items.collect(), bytes_max))
            .map(|listing| listing.asked_by(message.asker.map(NodeId)))
            .map_err(|error| Error::field("listing", error))
    }
}

impl From<Result<ExchangeResponse<Entry>, ReplicaError>> for pb::ExchangeTreesResponse {
    fn from(answer: Result<ExchangeResponse<Entry>, ReplicaError>) -> Self {
        let outcome = match answer {
            Ok(ExchangeResponse::Same(same)) => Outcome::Same(same),
            Ok(ExchangeResponse::Sums(places)) => Outcome::Sums(pb::TreeSums {
                places: places.iter().map(Into::into).collect(),
            }),
            Ok(ExchangeResponse::Difference(difference)) => {
                Outcome::Difference((&difference).into())
            }
            Ok(ExchangeResponse::Taken) => Outcome::Taken(pb::Taken {}),
            Err(error) => Outcome::Failure(error.into()),
        };
        Self {
            outcome: Some(outcome),
        }
    }
}

impl TryFrom<pb::ExchangeTreesResponse> for ExchangeResponse<Entry> {
    type Error = ReplicaError;

    fn try_from(message: pb::ExchangeTreesResponse) -> Result<Self, ReplicaError> {
        Ok(
            match required("outcome", message.outcome).map_err(unreadable)? {
                Outcome::Same(same) => Self::Same(same),
                Outcome::Sums(sums) => Self::Sums(all(sums.places).map_err(unreadable)?),
                Outcome::Difference(difference) => {
                    Self::Difference(difference.try_into().map_err(unreadable)?)
                }
                Outcome::Taken(pb::Taken {}) => Self::Taken,
                Outcome::Failure(failure) => return Err(failure.into()),
            },
        )
    }
}

impl From<&Sums> for pb::PlaceSums {
    fn from(sums: &Sums) -> Self {
        let of = |kind: pb::PlaceKind| Self {
            kind: kind.into(),
            ..Self::default()
        };
        match sums {
            Sums::TooFine => of(pb::PlaceKind::TooFine),
            Sums::NotReady => of(pb::PlaceKind::NotReady),
            Sums::Of(sums) => {
                let (sums_high, sums_low) = sums.iter().copied().map(halves).unzip();
                Self {
                    sums_high,
                    sums_low,
                    ..of(pb::PlaceKind::Sums)
                }
            }
        }
    }
}

impl TryFrom<pb::PlaceSums> for Sums {
    type Error = Error;

    fn try_from(message: pb::PlaceSums) -> Result<Self> {
        Ok(match message.kind() {
            pb::PlaceKind::Sums => {
                Self::Of(hashes_from("sums", &message.sums_high, &message.sums_low)?)
            }
            pb::PlaceKind::TooFine => Self::TooFine,
            pb::PlaceKind::NotReady | pb::PlaceKind::Unspecified => Self::NotReady,
        })
    }
}

impl From<&Difference<Entry>> for pb::TreeDifference {
    fn from(difference: &Difference<Entry>) -> Self {
        Self {
            entries: difference.entries.iter().map(Into::into).collect(),
            wanted: difference.wanted.iter().map(|token| token.0).collect(),
            until: difference.until.map(|token| token.0),
            apart: difference.apart.iter().map(|token| token.0).collect(),
        }
    }
}

impl TryFrom<pb::TreeDifference> for Difference<Entry> {
    type Error = Error;

    fn try_from(message: pb::TreeDifference) -> Result<Self> {
        Ok(Self {
            entries: all(message.entries)?,
            wanted: message.wanted.into_iter().map(Token).collect(),
            until: message.until.map(Token),
            apart: message.apart.into_iter().map(Token).collect(),
        })
    }
}

fn hashes_from(field: &'static str, highs: &[u64], lows: &[u64]) -> Result<Vec<u128>> {
    if highs.len() != lows.len() {
        return Err(length_mismatch(field));
    }
    let halves = highs.iter().zip(lows);
    Ok(halves.map(|(high, low)| from_halves(*high, *low)).collect())
}

fn length_mismatch(field: &'static str) -> Error {
    Error::field(field, "its lists differ in length")
}
