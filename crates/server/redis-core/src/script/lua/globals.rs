//! Builds the globals of a Redis script. They are its sandbox: a script can reach only what is
//! listed here.
//!
//! A *native* is a function of Lua's own library. A `charged` one first counts its estimated
//! nanoseconds against the limit of the script (see `library`).

use bytes::Bytes;
use mlua::{Lua, LuaString, Result, Table, Value};

use super::library::{self, Members, charged, function};
use super::{base, bit, errors, json, math, msgpack, redis, session, strings, structs, tables};

/// Replaces Lua's globals by a read-only table, with `KEYS` and `ARGV`.
pub(super) fn install(lua: &Lua, keys: &[Bytes], arguments: &[Bytes]) -> Result<()> {
    library::prepare(lua)?;
    let known = lua.create_table_with_capacity(0, 8)?;
    known.raw_set("KEYS", list(lua, keys)?)?;
    known.raw_set("ARGV", list(lua, arguments)?)?;
    // A string finds its methods through its metatable, which would otherwise lead a script to
    // Lua's own library, whose work has no limit.
    let string = library::create(lua, strings::member)?;
    let methods = lua.create_table_from([("__index", &string), ("__metatable", &string)])?;
    lua.set_type_metatable::<LuaString>(Some(methods));
    known.raw_set("string", string)?;

    let globals = library::create_with(lua, known.clone(), member)?;
    known.raw_set("_G", &globals)?;
    lua.set_globals(globals)
}

fn list(lua: &Lua, words: &[Bytes]) -> Result<Table> {
    let list = lua.create_table_with_capacity(words.len(), 0)?;
    for word in words {
        list.raw_push(session::string(lua, word)?)?;
    }
    Ok(list)
}

/// Creates a global on its first use. As in Redis, an unknown name is an error.
fn member(lua: &Lua, name: &str) -> Result<Value> {
    let library = |members: Members| library::create(lua, members).map(Value::Table);

    match name {
        "bit" => library(bit::member),
        "cjson" => library(json::member),
        "cmsgpack" => library(msgpack::member),
        "math" => library(math::member),
        "redis" => library(redis::member),
        "struct" => library(structs::member),
        "table" => library(tables::member),
        "_VERSION" | "assert" | "gcinfo" | "getfenv" | "getmetatable" | "ipairs" | "next"
        | "pairs" | "rawequal" | "rawget" | "select" | "tostring" | "type" => {
            library::native(lua, name)
        }
        "collectgarbage" => function(lua, base::collect_garbage),
        "error" => function(lua, base::error),
        "load" => function(lua, base::load),
        "loadstring" => function(lua, base::load_string),
        "pcall" => function(lua, base::pcall),
        "xpcall" => function(lua, base::xpcall),
        "rawset" | "setmetatable" => {
            // These cost nothing, but must not change a read-only library.
            charged(lua, "_G", name, |args| base::writable(args).and(Ok(0)))
        }
        "unpack" => function(lua, tables::unpack),
        "setfenv" => function(lua, base::set_environment),
        "tonumber" => charged(lua, "_G", name, |args| Ok(args.bytes().saturating_mul(2))),
        // Redis has these globals, so their absence is no mistake of the script. `refuse` lets a
        // script that ends with this error have no effect.
        "coroutine" | "newproxy" | "os" => Err(errors::refuse(lua, nonexistent(name))),
        _ => Err(errors::raise(lua, nonexistent(name))),
    }
}

fn nonexistent(name: &str) -> String {
    format!("Script attempted to access nonexistent global variable '{name}'")
}
