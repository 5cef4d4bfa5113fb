//! The error replies that several Redis commands have in common. Those that Redis has too keep its
//! wording.

use bytes::Bytes;

use crate::Reply;
use crate::value::Kind;

pub(crate) const SYNTAX: Reply = error("ERR syntax error");
pub(crate) const NO_SUCH_KEY: Reply = error("ERR no such key");
pub(crate) const NOT_A_FLOAT: Reply = error("ERR value is not a valid float");
pub(crate) const WRONG_TYPE: Reply =
    error("WRONGTYPE Operation against a key holding the wrong kind of value");
pub(crate) const OTHER_KEY: Reply = error(
    "CROSSSLOT a command or script works on one key; send a command for each key, and name the key \
     of a script in KEYS",
);

/// Creates an error without an allocation.
pub(crate) const fn error(text: &'static str) -> Reply {
    Reply::Error(Bytes::from_static(text.as_bytes()))
}

pub(crate) fn invalid_expire_time(command: &[u8]) -> Reply {
    let command = lower_case(command);
    Reply::error(format!("ERR invalid expire time in '{command}' command"))
}

/// Returns the error for a number of words that the arity allows, but the command does not.
pub(crate) fn wrong_arity(command: &[u8]) -> Reply {
    Reply::wrong_arity(&lower_case(command))
}

/// Returns the error for a command that must be atomic, in a last-writer-wins keyspace. `form`
/// names the arguments that make it so.
pub(crate) fn no_agreement(command: &[u8], form: &str) -> Reply {
    let command = lower_case(command);
    Reply::error(format!(
        "ERR '{command}'{form} needs agreement between the replicas, but in this keyspace the last \
         writer wins; use a linearizable keyspace"
    ))
}

pub(crate) fn too_large(kind: Kind, size: usize, limit: usize) -> Reply {
    let kind = kind.name();
    Reply::error(format!(
        "ERR {kind} exceeds maximum allowed size: it would have {size} bytes, and the limit is \
         {limit} bytes; split it among several keys"
    ))
}

/// Returns the error for a stored value that is not the collection which its media type says.
pub(crate) fn undecodable(kind: Kind) -> Reply {
    let kind = kind.name();
    Reply::error(format!(
        "ERR the value has the media type of a {kind}, but is not encoded as one; delete the key \
         or replace its value"
    ))
}

fn lower_case(command: &[u8]) -> String {
    String::from_utf8_lossy(command).to_ascii_lowercase()
}

impl Reply {
    /// Creates the error of Redis for a name that is no command. It quotes at most 128 bytes of the
    /// name, and about as many of the arguments.
    pub fn unknown_command(words: &[Bytes]) -> Self {
        const QUOTED_MAX: usize = 128;
        let quote = |word: &[u8], room: usize| {
            // Redis prints the word as a C string, which ends at a zero byte.
            let shown = word.iter().take(room).take_while(|byte| **byte != 0);
            [b"'", &word[..shown.count()], b"'"].concat()
        };
        let mut arguments = Vec::new();
        for word in words.iter().skip(1) {
            if arguments.len() >= QUOTED_MAX {
                break;
            }
            arguments.extend(quote(word, QUOTED_MAX - arguments.len()));
            arguments.push(b' ');
        }
        let name = quote(words.first().map_or(&[], |name| name), QUOTED_MAX);
        let text = [
            &b"ERR unknown command "[..],
            &name,
            b", with args beginning with: ",
            &arguments,
        ];
        Self::Error(text.concat().into())
    }

    /// Creates the error of Redis for a wrong number of arguments. The name is in lower case.
    pub fn wrong_arity(name: &str) -> Self {
        Self::error(format!(
            "ERR wrong number of arguments for '{name}' command"
        ))
    }
}
