//! Bounds the size of the reply to a *program*, the Redis commands for one key, before it runs. The
//! memory budget reserves by that bound, which counts how many copies of the key's value the reply
//! can hold.

use bytes::Bytes;
use dynamokv_redis_core::{Allowance, Command, Group, Outline, Program};
use dynamokv_serve::ReplyBounds;

/// Returns what limits the replies of a store whose values have up to `value_bytes_max`.
pub fn reply_bounds(value_bytes_max: usize) -> ReplyBounds {
    ReplyBounds::new(value_bytes_max, copies_in_program)
}

/// Returns how often the replies can contain the value; `None` if that has no bound, or the program
/// is malformed or too large to decode here.
fn copies_in_program(encoded: &Bytes) -> Option<usize> {
    Outline::of(encoded).check(Allowance::LIGHT).ok()?;
    let program = Program::decode(encoded.clone())?;
    let copies = program.commands.iter().map(copies).sum::<Option<usize>>()?;
    // A read loads the value, also if it returns nothing of it.
    Some(copies.max(usize::from(!program.is_write())))
}

/// Returns how often the reply can contain the value; `None` if the value does not limit it.
fn copies(command: &Command) -> Option<usize> {
    let spec = command.spec();
    let words = command.words();
    let is_get = |word: &Bytes| word.eq_ignore_ascii_case(b"get");

    let returns_data = match spec.name {
        _ if spec.group == Group::Scripts => return None,
        // A negative count repeats members.
        "hrandfield" | "srandmember" | "zrandmember" if words.len() > 2 => return None,
        "mget" => return Some(words.len() - 1),
        "hmget" => return Some(most_repeats(&words[2..])),
        "set" => words.iter().skip(3).any(is_get),
        "exists" | "type" | "ttl" | "pttl" | "hexists" | "sismember" | "zscore" => false,
        // The other commands are told by their names: a write such as `LPOP` returns data, and a
        // read such as `HLEN` does not.
        name if spec.is_write => ["get", "pop", "move", "sort"]
            .iter()
            .any(|it| name.contains(it)),
        name => !["len", "card", "count", "rank"]
            .iter()
            .any(|it| name.ends_with(it)),
    };
    Some(usize::from(returns_data))
}

/// Returns how often the most frequent of the names occurs.
fn most_repeats(names: &[Bytes]) -> usize {
    let mut names: Vec<_> = names.iter().collect();
    names.sort_unstable();
    let runs = names.chunk_by(|one, other| one == other);
    runs.map(<[_]>::len).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_key_or_field_is_a_further_copy() {
        for (line, expected) in [
            ("MGET k k k", 3),
            ("HMGET k a b c", 1),
            ("HMGET k a b a", 2),
        ] {
            let words = line.split(' ').map(Bytes::from).collect();
            let command = Command::parse(words).unwrap();
            assert_eq!(copies(&command), Some(expected), "{line}");
        }
    }
}
