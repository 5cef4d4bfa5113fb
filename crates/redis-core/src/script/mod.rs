//! Scripts in Lua 5.1.

use bytes::Bytes;

use crate::{Key, Reply};

/// A script that compiles.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Script {
    /// The SHA-1 of the source, in 40 lower-case hexadecimal digits.
    pub digest: String,
}

/// Compiles a script without running it.
///
/// # Errors
/// The reply of Redis to a script that does not compile, or that this build has no scripts.
pub fn check_script(_source: &[u8]) -> Result<Script, Reply> {
    Err(Reply::error("ERR no scripts"))
}

/// Runs `EVAL` or `EVAL_RO`.
pub(crate) fn eval(_key: &mut Key, _words: &[Bytes]) -> Result<Reply, Reply> {
    Err(Reply::error("ERR no scripts"))
}
