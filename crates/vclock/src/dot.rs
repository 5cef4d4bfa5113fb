//! The *dot*: the unique name of one write, with its binary and text forms.

use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use crate::actor::read_back;
use crate::{Actor, ActorId, Error, varint};

/// The name of one write: the `counter`-th of `actor`. Dots are ordered by actor, then by counter.
///
/// Counters start at 1. A dot with counter 0 stands for no write: every clock covers it, and none
/// stores it. (Almeida, Baquero et al., "Scalable and Accurate Causality Tracking for Eventually
/// Consistent Stores", 2014.)
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot<A = ActorId> {
    /// The writer.
    pub actor: A,
    /// The number of this write among those of the actor to the key, from 1.
    pub counter: u64,
}

impl<A> Dot<A> {
    /// Returns the dot of the `counter`-th write of `actor`.
    pub const fn new(actor: A, counter: u64) -> Self {
        Self { actor, counter }
    }

    /// Raises the counter to at least `counter`. Returns whether it changed.
    pub(crate) fn raise(&mut self, counter: u64) -> bool {
        let news = self.counter < counter;
        self.counter = self.counter.max(counter);
        news
    }
}

impl<A: Actor> Dot<A> {
    /// Appends `self` relative to `previous`, which must be less.
    pub(crate) fn encode_after(&self, previous: Option<&Self>, out: &mut Vec<u8>) {
        self.actor.encode_after(previous.map(|p| &p.actor), out);
        varint::put(out, self.counter - base(&self.actor, previous));
    }

    /// Reads a dot, which must be greater than `previous`.
    // The small decoders are always inlined, since a call returns its result through memory.
    #[inline(always)]
    pub(crate) fn decode_after(previous: Option<&Self>, input: &mut &[u8]) -> Result<Self, Error> {
        let actor = A::decode_after(previous.map(|p| &p.actor), input)?;
        if previous.is_some_and(|p| actor < p.actor) {
            return Err(Error::NotCanonical {
                field: "actor",
                rule: "actors must ascend",
            });
        }
        let step = varint::take(input, COUNTER)?;
        if step == 0 {
            return Err(Error::NotCanonical {
                field: COUNTER,
                rule: "counters must start at 1 and ascend",
            });
        }
        let counter = base(&actor, previous)
            .checked_add(step)
            .ok_or(Error::NotCanonical {
                field: COUNTER,
                rule: "counters must fit into 64 bits",
            })?;
        Ok(Self { actor, counter })
    }
}

impl<A: fmt::Display> fmt::Display for Dot<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.actor, self.counter)
    }
}

/// Parses the output of `Display`.
impl FromStr for Dot {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parts = || {
            let (actor, counter) = text.split_once('@')?;
            Some(Dot::new(actor.parse().ok()?, counter.parse().ok()?))
        };
        let form = "<node, 16 hexadecimal digits>.<epoch, hexadecimal>@<counter>";
        read_back(text, parts(), "dot", form)
    }
}

/// Returns the counter that the next one is encoded relative to.
fn base<A: Eq>(actor: &A, previous: Option<&Dot<A>>) -> u64 {
    previous
        .filter(|p| p.actor == *actor)
        .map_or(0, |p| p.counter)
}

const COUNTER: &str = "counter";
