//! A call for a counter, set or map, as its client has experienced it.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Elements, Kind};

use super::carts;
use crate::history::{Key, Moment, Quorum};
use crate::horizons::Horizon;

/// A node that forwards a write waits at least this long before it asks a second owner.
const HEDGE_AFTER: Duration = Duration::from_millis(50);

/// A counter, set or map. The clients move on to new ones from round to round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub(super) round: usize,
    pub(super) kind: Kind,
    pub(super) life: Life,
    /// Whether it is in the keyspace `local`, whose quorums its sloppy calls use.
    pub(super) is_local: bool,
}

/// What makes an object expire as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Life {
    Endless,
    ByCalls,
    ByKeyspace,
}

impl Object {
    pub(super) fn keyspace(self) -> &'static str {
        match self.life {
            _ if self.is_local => Key::LOCAL.keyspace(),
            Life::ByKeyspace => carts::KEYSPACE,
            Life::Endless | Life::ByCalls => "",
        }
    }

    /// Returns whether it is a counter that also takes [strings](super::strings).
    pub(super) fn has_strings(self) -> bool {
        self.kind == Kind::Counter && self.round % 2 == 1
    }

    /// The names of the elements that it can have.
    pub(super) fn names(self) -> Vec<Bytes> {
        let names: &[&'static str] = match self.kind {
            Kind::Counter => &[""],
            Kind::Set => &["a", "b", "c"],
            _ => &["number", "both", "bytes"],
        };
        names.iter().copied().map(Bytes::from).collect()
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.life {
            Life::Endless => write!(f, "{}-{}", self.kind, self.round),
            life => write!(f, "{}{}-{life:?}", carts::KEY_PREFIX, self.round),
        }
    }
}

/// A request with all its attempts.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) action: Action,
    /// Whether a delete is sent as that of the whole key.
    pub(super) deletes_key: bool,
    pub(super) quorum: Quorum,
    /// The time in which nodes may have worked on it, even if they have refused it.
    pub(super) span: Range<Moment>,
    /// Whether all replicas were equal before it, so that it has read each acknowledged write.
    pub(super) is_at_rest: bool,
    /// Those that may have had an effect: none if the call was refused.
    pub(super) attempts: Vec<Attempt>,
    pub(super) answer: Option<(Moment, Elements)>,
}

#[derive(Debug, Clone)]
pub(super) struct Attempt {
    pub(super) place: usize,
    pub(super) sent: Moment,
    /// That of its node when it answered, or else when its call was acknowledged. Without
    /// either, it may yet read anything.
    pub(super) horizon: Option<Horizon>,
}

impl Call {
    pub(super) fn new(action: Action, quorum: Quorum) -> Self {
        Self {
            action,
            deletes_key: false,
            quorum,
            span: Moment::ZERO..Moment::MAX,
            is_at_rest: false,
            attempts: Vec::new(),
            answer: None,
        }
    }

    pub(super) fn began(&self) -> Moment {
        self.attempts
            .first()
            .map_or(Moment::MAX, |first| first.sent)
    }

    pub(super) fn acknowledged(&self) -> Moment {
        self.answer.as_ref().map_or(Moment::MAX, |(at, _)| *at)
    }

    pub(super) fn response(&self) -> Option<&Elements> {
        self.answer.as_ref().map(|(_, response)| response)
    }

    /// Returns whether the call names an element, or has it in its range.
    pub(super) fn concerns(&self, name: &Bytes) -> bool {
        let (Action::List { from, .. } | Action::Size { from } | Action::Delete { from }) =
            &self.action
        else {
            return self.is_string() || self.action.names().contains(&name);
        };

        let next = self.response().and_then(|response| response.next.as_ref());
        from <= name && (self.is_repeated() || next.is_none_or(|next| name < next))
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(
            self.action,
            Action::Get(_) | Action::List { .. } | Action::Size { .. }
        )
    }

    pub(super) fn is_string(&self) -> bool {
        matches!(self.action, Action::Set { .. })
    }

    pub(super) fn is_remove(&self) -> bool {
        matches!(self.action, Action::Remove(_) | Action::Delete { .. })
    }

    pub(super) fn amount(&self) -> Option<i64> {
        match self.action {
            Action::Add { amount, .. } => Some(amount),
            _ => None,
        }
    }

    /// A string, or the bytes of a put, which are the same in all its entries.
    pub(super) fn bytes(&self) -> Option<&Bytes> {
        match &self.action {
            Action::Put { entries, .. } => entries.first().map(|entry| &entry.bytes),
            Action::Set { bytes, .. } => Some(bytes),
            _ => None,
        }
    }

    pub(super) fn ttl(&self) -> Option<Duration> {
        match self.action {
            Action::Put { ttl, .. } => ttl,
            _ => None,
        }
    }

    pub(super) fn is_repeated(&self) -> bool {
        self.attempts.len() > 1
    }

    /// Returns whether the call is acknowledged, and no other attempt of it can follow.
    pub(super) fn is_over(&self) -> bool {
        let took = self.acknowledged().saturating_sub(self.began());
        !self.is_repeated() && took < HEDGE_AFTER
    }

    /// Returns whether any chain of messages leads from the other call to this one.
    pub(super) fn may_have_seen(&self, other: &Self) -> bool {
        self.attempts.iter().any(|own| {
            other.attempts.iter().any(|theirs| {
                let horizon = own.horizon.as_ref();
                horizon.is_none_or(|horizon| theirs.sent <= horizon[theirs.place])
            })
        })
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.action)?;
        if self.deletes_key {
            write!(f, " of the key")?;
        }
        for attempt in &self.attempts {
            write!(f, ", sent to n{} at {:?}", attempt.place, attempt.sent)?;
        }
        match &self.answer {
            Some((at, _)) => write!(f, ", answered at {at:?}"),
            None if self.attempts.is_empty() => write!(f, ", refused"),
            None => write!(f, ", still open"),
        }
    }
}
