//! The entry to Redis scripts in Lua 5.1: `EVAL`, and the check of a script before it is cached.
//! The interpreter is in `lua`, and needs the feature `scripts`.
//!
//! An *allowance* limits the work and memory of the commands on a key.

#[cfg(feature = "scripts")]
mod lua;

/// Stands in for the interpreter.
#[cfg(not(feature = "scripts"))]
mod lua {
    use super::{Bytes, Key, Reply, Script};

    const ABSENT: &str = "ERR this program was built without the feature `scripts`";

    pub(super) fn check(_: &[u8]) -> Result<Script, Reply> {
        Err(Reply::error(ABSENT))
    }

    pub(super) fn eval(_: &mut Key, _: &[Bytes]) -> Result<Reply, Reply> {
        Err(Reply::error(ABSENT))
    }
}

use bytes::Bytes;

use crate::{Allowance, Key, Reply};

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
pub fn check_script(source: &[u8]) -> Result<Script, Reply> {
    lua::check(source)
}

/// Runs `EVAL` or `EVAL_RO`.
pub(crate) fn eval(key: &mut Key, words: &[Bytes]) -> Result<Reply, Reply> {
    if cfg!(feature = "scripts") && !key.context().runs_scripts {
        return Err(Reply::error("ERR the setting `redis-scripts` is off"));
    }
    if key.meter.allowance() != Allowance::UNLIMITED {
        return lua::eval(key, words);
    }

    // A script has limits even where commands have none. Exceeding them fails only the script.
    key.meter.allow(Allowance::FULL);
    let reply = lua::eval(key, words);
    key.meter.allow(Allowance::UNLIMITED);
    reply
}
