//! Converts the quorum mode of a request, sloppy or strict, to protobuf and back.

use dynamokv_coordinator::QuorumMode;

use crate::{Error, Result, pb};

pub(crate) fn mode_into(mode: QuorumMode) -> i32 {
    match mode {
        QuorumMode::Sloppy => pb::QuorumMode::Sloppy.into(),
        QuorumMode::Strict => pb::QuorumMode::Strict.into(),
    }
}

pub(crate) fn mode_from(mode: i32) -> Result<QuorumMode> {
    match pb::QuorumMode::try_from(mode) {
        Ok(pb::QuorumMode::Unspecified) => Ok(QuorumMode::default()),
        Ok(pb::QuorumMode::Sloppy) => Ok(QuorumMode::Sloppy),
        Ok(pb::QuorumMode::Strict) => Ok(QuorumMode::Strict),
        Err(_) => Err(Error::field(
            "mode",
            format!("{mode} is unknown; use 1 (sloppy) or 2 (strict)"),
        )),
    }
}
