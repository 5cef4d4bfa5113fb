//! Makes a script show the strings that it compares and concatenates.
//!
//! One instruction can take a second for such strings, and the hook does not see operands. So
//! `a < b` becomes `a < meter .. b`, and `a .. b` becomes `meter .. a .. b`. The meter is a table
//! whose `__concat` charges for its right operand, and returns it. Precedence, lines and the
//! messages of errors stay as they were, and tokens are enough to find the places.

use std::collections::BTreeSet;

use mlua::{Lua, Result, Table, Value};

use super::session::{charge, note_string};

pub(super) fn create(lua: &Lua) -> Result<Table> {
    let measure = lua.create_function(|lua, (_, operand): (Value, Value)| {
        let bytes = operand.as_string().map(|string| string.as_bytes());
        let bytes = bytes.as_deref().unwrap_or_default();
        // Lua compares the pieces between zero bytes one by one.
        let pieces = if bytes.contains(&0) {
            4 * bytes.len()
        } else {
            0
        };
        charge(lua, 100 + bytes.len() / 4 + pieces)?;
        note_string(lua, bytes).map(|()| operand)
    })?;
    let meter = lua.create_table()?;
    meter.set_metatable(Some(lua.create_table_from([("__concat", measure)])?))?;
    Ok(meter)
}

/// Rewrites code that compiles into a chunk that takes the meter, and returns the code's function.
/// Returns `None` if the code needs no meter.
pub(super) fn insert(lua: &Lua, code: &[u8]) -> Result<Option<Vec<u8>>> {
    let mut places = BTreeSet::new();
    // Where the current operand of a comparison would begin, here and outside each open bracket.
    let (mut start, mut outer) = (0, Vec::new());
    let mut at = 0;
    while at < code.len() {
        let token = &code[at..code.len().min(at + token_length(&code[at..]))];
        at += token.len();
        match token {
            b"(" | b"[" | b"{" => outer.push(std::mem::replace(&mut start, at)),
            b")" | b"]" | b"}" => start = outer.pop().unwrap_or(at),
            b"," | b";" | b"=" | b"and" | b"or" | b"return" | b"if" | b"elseif" | b"while"
            | b"until" | b"in" => start = at,
            b"<" | b"<=" | b">" | b">=" => {
                start = at;
                places.insert(at);
            }
            b".." => drop(places.insert(start)),
            [b'"' | b'\'' | b'[', ..] => note_literal(lua, token)?,
            _ => {}
        }
    }
    if places.is_empty() {
        return Ok(None);
    }
    // No code can contain its own digest, so none can name the meter.
    let name = format!("_{}", super::source::digest(code));
    let mut chunk = format!("local {name} = ... return function(...) ").into_bytes();
    let mut copied = 0;
    for place in places {
        chunk.extend([&code[copied..place], b" ", name.as_bytes(), b" .. "].concat());
        copied = place;
    }
    chunk.extend([&code[copied..], b"\nend"].concat());
    Ok(Some(chunk))
}

/// Any escape may stand for a digit.
fn note_literal(lua: &Lua, token: &[u8]) -> Result<()> {
    if token.contains(&b'\\') {
        return note_string(lua, &b"0".repeat(token.len()));
    }
    note_string(lua, &token[count(token, |byte| b"\"'[=".contains(&byte))..])
}

fn token_length(code: &[u8]) -> usize {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    match code {
        [b'-', b'-', rest @ ..] => {
            2 + long_bracket(rest).unwrap_or_else(|| count(rest, |byte| !b"\r\n".contains(&byte)))
        }
        [quote @ (b'"' | b'\''), ..] => {
            let mut end = 1;
            while let Some(byte) = code.get(end).filter(|&byte| byte != quote) {
                end += if *byte == b'\\' { 2 } else { 1 };
            }
            end + 1
        }
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let mut end = count(code, |byte| byte.is_ascii_digit() || byte == b'.');
            if let [b'e' | b'E', b'+' | b'-', ..] = code[end..] {
                end += 2;
            }
            end + count(&code[end..], is_word)
        }
        [b'.', b'.', b'.', ..] => 3,
        [b'.', b'.', ..] | [b'<' | b'>', b'=', ..] => 2,
        _ => long_bracket(code).unwrap_or_else(|| count(code, is_word).max(1)),
    }
}

/// Returns the length of a leading `[==[ text ]==]`.
fn long_bracket(code: &[u8]) -> Option<usize> {
    let level = |rest: &[u8]| count(rest, |byte| byte == b'=');
    let opened = level(code.strip_prefix(b"[")?);
    if code.get(opened + 1) != Some(&b'[') {
        return None;
    }
    let closes = |&at: &usize| {
        code[at] == b']'
            && level(&code[at + 1..]) == opened
            && code.get(at + opened + 1) == Some(&b']')
    };
    (opened + 2..code.len())
        .find(closes)
        .map(|at| at + opened + 2)
}

fn count(bytes: &[u8], accepts: impl Fn(u8) -> bool) -> usize {
    bytes.iter().take_while(|&&byte| accepts(byte)).count()
}
