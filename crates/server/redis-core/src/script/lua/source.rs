//! Parses and compiles the text of a Redis script. The *shebang* is an optional first line such as
//! `#!lua flags=no-writes`, and the *digest* is the SHA-1 by which `EVALSHA` names the script.
//!
//! Compiling is *charged* ahead: its estimated nanoseconds count against the limit of the script.

use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua};

use super::session::charge;
use crate::Reply;

/// Greatest length of a source. The compiler cannot be interrupted.
const BYTES_MAX: usize = 160 << 10;

/// Flags that have no meaning here.
const IGNORED_FLAGS: [&str; 4] = [
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

pub(super) struct Source<'a> {
    text: &'a [u8],
    /// What follows the shebang, from its line break on, so that lines keep their numbers.
    code: &'a [u8],
    /// Whether the shebang allows writes, if there is one.
    declares_writes: Option<bool>,
}

impl<'a> Source<'a> {
    pub(super) fn parse(text: &'a [u8]) -> Result<Self, Reply> {
        check_length(text).map_err(|why| Reply::error(format!("ERR {why}")))?;

        let mut code = text;
        let mut declares_writes = None;
        if text.starts_with(b"#!") {
            let end = text.iter().position(|&byte| byte == b'\n');
            let end = end.ok_or_else(|| Reply::error("ERR Invalid script shebang"))?;
            code = &text[end..];
            declares_writes = Some(allows_writes(&String::from_utf8_lossy(&text[..end]))?);
        }
        Ok(Self {
            text,
            code,
            declares_writes,
        })
    }

    pub(super) fn digest(&self) -> String {
        digest(self.text)
    }

    /// Returns whether the script may write. Fails if `EVAL_RO` runs one whose shebang allows
    /// writes.
    pub(super) fn may_write(&self, is_eval_ro: bool) -> Result<bool, Reply> {
        match self.declares_writes {
            Some(true) if is_eval_ro => Err(Reply::error(
                "ERR Can not execute a script with write flag using *_ro command.",
            )),
            declared => Ok(declared.unwrap_or(!is_eval_ro)),
        }
    }

    pub(super) fn compile(&self, lua: &Lua) -> mlua::Result<Result<Function, Reply>> {
        let refuse =
            |why| Reply::error(format!("ERR Error compiling script (new function): {why}"));
        Ok(compile(lua, self.code, "@user_script")?.map_err(refuse))
    }
}

pub(super) fn check_length(text: &[u8]) -> Result<(), String> {
    match text.len() {
        ..=BYTES_MAX => Ok(()),
        length => Err(format!(
            "the script has {length} bytes, and the limit is {} KiB; pass its data as arguments",
            BYTES_MAX >> 10
        )),
    }
}

fn allows_writes(shebang: &str) -> Result<bool, Reply> {
    let refuse = |what, word| Reply::error(format!("ERR {what}: {word}"));
    let mut words = shebang.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|&engine| engine != "#!lua") {
        return Err(refuse("Unexpected engine in script shebang", engine));
    }
    let mut allows = true;
    for option in words {
        let flags = option.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| refuse("Unknown lua shebang option", option))?;
        for flag in flags.split_terminator(',') {
            if flag == "no-writes" {
                allows = false;
            } else if !IGNORED_FLAGS.contains(&flag) {
                return Err(refuse("Unexpected flag in script shebang", flag));
            }
        }
    }
    Ok(allows)
}

pub(super) fn digest(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}

/// Returns an upper bound of the keywords that make the compiler add a jump to a chain of jumps.
fn jumps_max(code: &[u8]) -> usize {
    let is_keyword = |at: &usize| {
        let keywords = [&b"or"[..], b"and", b"elseif", b"break"];
        let after = keywords
            .iter()
            .find_map(|word| code[*at..].strip_prefix(*word));
        after.is_some_and(|after| !after.first().is_some_and(u8::is_ascii_alphanumeric))
    };
    (0..code.len()).filter(is_keyword).count()
}

/// Compiles text, never bytecode. The inner error is the message of a syntax error.
pub(super) fn compile(
    lua: &Lua,
    code: &[u8],
    name: &str,
) -> mlua::Result<Result<Function, String>> {
    // The compiler takes quadratic time for constants whose hashes collide, and chains of jumps.
    charge(lua, code.len() * (30 + code.len() / 256) + 2_000)?;
    charge(lua, jumps_max(code).saturating_pow(2).saturating_mul(2))?;

    let chunk = lua.load(code).set_name(name).set_mode(ChunkMode::Text);
    match chunk.into_function() {
        Err(Error::SyntaxError { message, .. }) => Ok(Err(message)),
        other => other.map(Ok),
    }
}
