//! Runs each Redis script in a Lua interpreter of its own, so that no state passes to the next.
//!
//! `globals` builds the sandbox, and `session` counts *work*, in estimated nanoseconds, and memory
//! against the limits of the script. Most other modules each implement one Lua library.

mod args;
mod base;
mod bit;
mod convert;
mod errors;
mod globals;
mod json;
mod library;
mod math;
mod msgpack;
mod pattern;
mod redis;
mod session;
mod source;
mod strings;
mod structs;
mod tables;
mod unserved;

use std::mem;

use bytes::Bytes;
use mlua::{Function, Lua, LuaOptions, StdLib, Value};

use self::session::Session;
use self::source::Source;
use super::Script;
use crate::{Allowance, Context, Key, Reply, number};

/// The work of creating and closing an interpreter.
const START_WORK: u64 = 70_000;
/// The work of finding shebang and digest, for each byte of a source.
const SOURCE_BYTE_WORK: u64 = 4;

/// Compiles a script without running it.
pub(super) fn check(text: &[u8]) -> Result<Script, Reply> {
    let source = Source::parse(text)?;
    let mut key = Key::none(Context::at(0));
    key.meter.allow(Allowance::FULL);
    interpret(&mut key, true, |lua| Ok(source.compile(lua)?.map(drop)))?;
    let digest = source.digest();
    Ok(Script { digest })
}

/// Runs `EVAL` or `EVAL_RO`. `words` has the name of the command, then its arguments.
pub(super) fn eval(key: &mut Key, words: &[Bytes]) -> Result<Reply, Reply> {
    let [name, text, count, rest @ ..] = words else {
        return Err(Reply::error("ERR wrong number of arguments"));
    };
    let count = usize::try_from(number::integer(count)?)
        .map_err(|_| Reply::error("ERR Number of keys can't be negative"))?;
    let (keys, arguments) = rest
        .split_at_checked(count)
        .ok_or_else(|| Reply::error("ERR Number of keys can't be greater than number of args"))?;

    key.meter.charge(SOURCE_BYTE_WORK * text.len() as u64)?;
    let source = Source::parse(text)?;
    let may_write = source.may_write(name.eq_ignore_ascii_case(b"eval_ro"))?;
    interpret(key, may_write, |lua| {
        globals::install(lua, keys, arguments)?;
        match source.compile(lua)? {
            Ok(script) => {
                let reply = run(lua, script, &source)?;
                // A script that has failed where Redis would not have must leave no writes.
                Session::of(lua)?.undo_if_refused(&reply);
                Ok(Ok(reply))
            }
            Err(refusal) => Ok(Err(refusal)),
        }
    })
}

/// Lends the key to a new interpreter. A limit that is exceeded overrides the job's result.
fn interpret<T>(
    key: &mut Key,
    may_write: bool,
    job: impl FnOnce(&Lua) -> mlua::Result<Result<T, Reply>>,
) -> Result<T, Reply> {
    key.meter.charge(START_WORK)?;

    let failed = |error| Reply::error(format!("ERR the interpreter failed: {error}"));
    let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
    let lua = Lua::new_with(libraries, LuaOptions::new()).map_err(failed)?;
    // The interpreter must own the key, so an empty one holds its place until `Session::end`.
    let fallback = Key::none(*key.context());
    let result =
        Session::begin(&lua, mem::replace(key, fallback), may_write).and_then(|()| job(&lua));
    if let Err(error) = &result {
        errors::note_out_of_memory(&lua, error);
    }
    let outcome = Session::of(&lua).map_err(failed)?.end(key);

    // Closing the interpreter runs the collector, which allocates. So 0 lifts the limit.
    lua.set_memory_limit(0).map_err(failed)?;
    outcome?;
    result.map_err(failed)?
}

/// Returns a table with the value of an error, and its origin.
fn report(lua: &Lua, error: Value) -> mlua::Result<Value> {
    let report = lua.create_table()?;
    report.raw_set(1, errors::caught(lua, error)?)?;
    report.raw_set(2, errors::origin(lua))?;
    Ok(Value::Table(report))
}

/// Calls the compiled script, and turns its result or its error into a reply.
fn run(lua: &Lua, script: Function, source: &Source) -> mlua::Result<Reply> {
    // Only a handler sees the line, since it runs before the stack unwinds.
    // If it failed, Lua would call it again with that error, 200 times within each other.
    let handler = lua.create_function(|lua, error| {
        Ok(report(lua, error).unwrap_or_else(|failure| {
            errors::note_out_of_memory(lua, &failure);
            Value::Nil
        }))
    })?;
    let xpcall: Function = library::native(lua, "xpcall")?;
    // Only one result reaches `xpcall`, which with many fails an assertion of a debug build.
    let caller = lua.load("local f = ... return function() return (f()) end");
    let script: Function = caller.set_name("=").call(script)?;
    let (error, origin): (Value, Option<String>) = match xpcall.call((script, handler))? {
        (true, value) => return convert::to_reply(lua, &value, 0),
        (false, Value::Table(report)) => (report.raw_get(1)?, report.raw_get(2)?),
        (false, error) => (errors::caught(lua, error)?, None),
    };
    let mut text = errors::text(lua, error)?;
    if let Some(origin) = origin {
        let place = format!(" script: {}, on {origin}.", source.digest());
        text.reserve_exact(place.len());
        text.extend(place.bytes());
    }
    Ok(Reply::Error(text.into()))
}
