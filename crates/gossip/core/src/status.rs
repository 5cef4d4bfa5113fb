//! The membership status of a node, and its allowed transitions.

use std::fmt;
use std::str::FromStr;

use crate::Error;

/// Membership status of a node, as it reports it: explicit, permanent and gossiped, unlike
/// liveness.
///
/// All other transitions are refused:
///
/// | from \ to     | Joining | Up  | Leaving | Removing | Replacing | Left |
/// |---------------|---------|-----|---------|----------|-----------|------|
/// | **Joining**   | .       | yes | .       | yes      | yes       | yes  |
/// | **Up**        | .       | .   | yes     | yes      | .         | .    |
/// | **Leaving**   | .       | yes | .       | yes      | .         | yes  |
/// | **Removing**  | .       | .   | .       | .        | .         | yes  |
/// | **Replacing** | .       | yes | .       | yes      | .         | yes  |
/// | **Left**      | .       | .   | .       | .        | .         | .    |
///
/// `Leaving` to `Up` is a leave that was cancelled before it was proposed. Setting the present
/// status again is no transition and always allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    /// Known, but not a member of the ring yet.
    Joining,
    /// A member.
    Up,
    /// A member that leaves after its data was transferred.
    Leaving,
    /// An operator requested its removal, and the change that removes it is not finished.
    Removing,
    /// Joins in the place of a node that is being removed.
    Replacing,
    /// Gone for good. Its id is remembered for a while, so that stale messages cannot bring it
    /// back.
    Left,
}

impl Status {
    /// All statuses.
    pub const ALL: [Status; 6] = [
        Status::Joining,
        Status::Up,
        Status::Leaving,
        Status::Removing,
        Status::Replacing,
        Status::Left,
    ];

    /// Returns whether the table allows this transition. O(1).
    pub fn may_become(self, next: Status) -> bool {
        use Status::{Joining, Leaving, Left, Removing, Replacing, Up};
        match self {
            _ if self == next => true,
            Joining => matches!(next, Up | Removing | Replacing | Left),
            Replacing => matches!(next, Up | Removing | Left),
            Up => matches!(next, Leaving | Removing),
            Leaving => matches!(next, Up | Removing | Left),
            Removing => next == Left,
            Left => false,
        }
    }

    /// Returns whether the node waits to become a member.
    pub fn wants_in(self) -> bool {
        matches!(self, Status::Joining | Status::Replacing)
    }

    /// Returns the number on the wire, which never changes.
    pub(crate) fn number(self) -> u64 {
        match self {
            Status::Joining => 1,
            Status::Up => 2,
            Status::Leaving => 3,
            Status::Removing => 4,
            Status::Replacing => 5,
            Status::Left => 6,
        }
    }

    /// Returns the lower-case name, which never changes.
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Joining => "joining",
            Status::Up => "up",
            Status::Leaving => "leaving",
            Status::Removing => "removing",
            Status::Replacing => "replacing",
            Status::Left => "left",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Status {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Status::ALL
            .into_iter()
            .find(|status| status.as_str() == text)
            .ok_or_else(|| Error::malformed("status", text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn left_is_final_and_a_member_never_joins_again() {
        for next in Status::ALL {
            assert_eq!(Status::Left.may_become(next), next == Status::Left);
            assert!(next == Status::Joining || !next.may_become(Status::Joining));
        }
    }

    #[test]
    fn every_status_leads_to_left() {
        for start in Status::ALL {
            let mut reached = vec![start];
            while let Some(next) = Status::ALL.into_iter().find(|next| {
                !reached.contains(next) && reached.iter().any(|at| at.may_become(*next))
            }) {
                reached.push(next);
            }
            assert!(reached.contains(&Status::Left), "{start} is a dead end");
        }
    }

    #[test]
    fn names_round_trip_and_unknown_ones_are_refused() {
        for status in Status::ALL {
            assert_eq!(status.to_string().parse(), Ok(status));
        }
        assert!("UP".parse::<Status>().is_err());
    }
}
