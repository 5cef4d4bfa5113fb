//! Converts the replies of commands into Lua values, and the result of a script into a reply, by
//! the rules of Redis.
//!
//! Each step is *charged*: its estimated nanoseconds count against the limit of the script.

use bytes::Bytes;
use mlua::{IntoLua, Lua, LuaString, Result, Table, Value};

use super::args::as_number;
use super::session::{self, Session, charge};
use crate::number::score_text;
use crate::{Protocol, Reply};

/// Greatest nesting of a reply. What lies deeper is replaced by an error.
const DEPTH_MAX: usize = 100;

/// Returns the reply to a command as the script sees it.
pub(super) fn to_value(lua: &Lua, reply: Reply) -> Result<Value> {
    charge(lua, 50)?;
    let is_3 = Session::of(lua)?.protocol == Protocol::Resp3;
    let string = |bytes: &[u8]| session::string(lua, bytes).map(Value::String);

    match reply {
        Reply::Status(text) => tagged(lua, "ok", string(&text)?),
        Reply::Error(text) => tagged(lua, "err", string(&text)?),
        Reply::Integer(number) => lua.pack(number as f64),
        Reply::Bulk(bytes) | Reply::BigNumber(bytes) | Reply::Verbatim(_, bytes) => string(&bytes),
        Reply::Null | Reply::NullArray if is_3 => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => lua.pack(false),
        Reply::Double(number) if is_3 => tagged(lua, "double", number),
        Reply::Double(number) => string(score_text(number).as_bytes()),
        Reply::Boolean(truth) if is_3 => lua.pack(truth),
        Reply::Boolean(truth) => lua.pack(u8::from(truth)),
        Reply::Set(members) if is_3 => {
            let entries = members
                .into_iter()
                .map(|member| (member, Reply::Boolean(true)));
            tagged(lua, "set", table(lua, entries)?)
        }
        Reply::Map(entries) if is_3 => tagged(lua, "map", table(lua, entries)?),
        Reply::Pairs(pairs) if is_3 => list(
            lua,
            pairs.into_iter().map(|(a, b)| Reply::Array(vec![a, b])),
        ),
        Reply::Array(replies) | Reply::Set(replies) => list(lua, replies),
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            list(lua, pairs.into_iter().flat_map(|(a, b)| [a, b]))
        }
    }
}

/// Returns a table such as `{ok = "OK"}`, whose one field names the type of a reply.
fn tagged(lua: &Lua, tag: &str, value: impl IntoLua) -> Result<Value> {
    lua.create_table_from([(tag, value)]).map(Value::Table)
}

fn list(lua: &Lua, replies: impl IntoIterator<Item = Reply>) -> Result<Value> {
    table(lua, (1..).map(Reply::Integer).zip(replies))
}

fn table(lua: &Lua, entries: impl IntoIterator<Item = (Reply, Reply)>) -> Result<Value> {
    let table = lua.create_table()?;
    for (name, value) in entries {
        table.raw_set(to_value(lua, name)?, to_value(lua, value)?)?;
    }
    Ok(Value::Table(table))
}

/// Returns the reply that a script's result stands for. No metamethod runs.
pub(super) fn to_reply(lua: &Lua, value: &Value, depth: usize) -> Result<Reply> {
    charge(lua, 100)?;
    Ok(match value {
        Value::String(text) => Reply::Bulk(copy(lua, &text.as_bytes())?),
        Value::Boolean(truth) if Session::of(lua)?.protocol == Protocol::Resp3 => {
            Reply::Boolean(*truth)
        }
        Value::Boolean(true) => Reply::Integer(1),
        Value::Table(_) if depth == DEPTH_MAX => Reply::error("ERR reached lua stack limit"),
        Value::Table(table) => table_to_reply(lua, table, depth + 1)?,
        other => as_number(other).map_or(Reply::Null, |number| {
            // What Redis replies on x86-64 to a number out of range.
            let fits = number < i64::MAX as f64;
            Reply::Integer(if fits { number as i64 } else { i64::MIN })
        }),
    })
}

fn table_to_reply(lua: &Lua, table: &Table, depth: usize) -> Result<Reply> {
    charge(lua, 700)?;
    let reply = |value: Value| to_reply(lua, &value, depth);

    // A field with a special name makes the table a reply of that type.
    if let Value::String(text) = table.raw_get("err")? {
        return line(lua, &text).map(Reply::Error);
    }
    if let Value::String(text) = table.raw_get("ok")? {
        return line(lua, &text).map(Reply::Status);
    }
    if let Some(number) = as_number(&table.raw_get("double")?) {
        return Ok(Reply::Double(number));
    }
    if let Value::String(text) = table.raw_get("big_number")? {
        return line(lua, &text).map(Reply::BigNumber);
    }
    if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
        && let Value::String(name) = verbatim.raw_get("format")?
        && let Value::String(text) = verbatim.raw_get("string")?
    {
        let name = name.as_bytes();
        let format = std::array::from_fn(|index| name.get(index).copied().unwrap_or(b' '));
        return Ok(Reply::Verbatim(format, copy(lua, &text.as_bytes())?));
    }
    if let Value::Table(map) = table.raw_get("map")? {
        let entries = map
            .pairs()
            .map(|entry| entry.and_then(|(a, b)| Ok((reply(a)?, reply(b)?))));
        return session::collect(lua, entries).map(Reply::Map);
    }
    if let Value::Table(set) = table.raw_get("set")? {
        let members = set.pairs::<_, Value>().map(|entry| reply(entry?.0));
        return session::collect(lua, members).map(Reply::Set);
    }

    // Any other table is an array.
    let elements = table.sequence_values().map(|element| reply(element?));
    session::collect(lua, elements).map(Reply::Array)
}

fn copy(lua: &Lua, bytes: &[u8]) -> Result<Bytes> {
    session::charge_copy(lua, bytes.len())?;
    Ok(Bytes::copy_from_slice(bytes))
}

/// Returns a text up to its first zero byte, with spaces for line breaks.
pub(super) fn line(lua: &Lua, text: &LuaString) -> Result<Bytes> {
    let bytes = text.as_bytes();
    session::charge_copy(lua, bytes.len())?;
    let plain = |byte: &u8| if b"\r\n".contains(byte) { b' ' } else { *byte };
    let text = bytes.split(|&byte| byte == 0).next().unwrap_or_default();
    Ok(text.iter().map(plain).collect())
}
