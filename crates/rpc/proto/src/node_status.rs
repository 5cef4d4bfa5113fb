//! Converts the membership status of a node, as gossip has it, to its protobuf enum, and back.

use dynamokv_gossip_core::Status;

use crate::{Error, Result, pb};

impl From<Status> for pb::NodeStatus {
    fn from(status: Status) -> Self {
        match status {
            Status::Joining => Self::Joining,
            Status::Up => Self::Up,
            Status::Leaving => Self::Leaving,
            Status::Removing => Self::Removing,
            Status::Replacing => Self::Replacing,
            Status::Left => Self::Left,
        }
    }
}

impl TryFrom<pb::NodeStatus> for Status {
    type Error = Error;

    fn try_from(message: pb::NodeStatus) -> Result<Self> {
        match message {
            pb::NodeStatus::Joining => Ok(Self::Joining),
            pb::NodeStatus::Up => Ok(Self::Up),
            pb::NodeStatus::Leaving => Ok(Self::Leaving),
            pb::NodeStatus::Removing => Ok(Self::Removing),
            pb::NodeStatus::Replacing => Ok(Self::Replacing),
            pb::NodeStatus::Left => Ok(Self::Left),
            pb::NodeStatus::Unspecified => Err(Error::field("status", "unknown")),
        }
    }
}
