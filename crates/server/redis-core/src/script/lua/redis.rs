//! The Lua library `redis` of scripts. By `redis.call` and `redis.pcall`, a script runs commands on
//! its one key.
//!
//! Functions *charge* their work, in estimated nanoseconds, and *hold* their memory. Both count
//! against the limits of the script (see `session`).

use bytes::Bytes;
use mlua::{Error, Lua, MultiValue, Result, Value};

use super::args::{Args, as_number};
use super::library::function;
use super::session::{self, Session, charge};
use super::{convert, errors, source, unserved};
use crate::cost::{self, ReplySize};
use crate::number::score_text;
use crate::{Command, Group, Protocol, Reply};

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
const UNKNOWN: &str = "ERR Unknown Redis command called from script";
const WRONG_ARITY: &str = "ERR Wrong number of args calling Redis command from script";

/// Returns the member of `redis` that has this name, or nil.
pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    match name {
        "call" => function(lua, |args| match call(&args)? {
            error @ Reply::Error(_) => Err(throw(args.lua, error)),
            reply => give(&args, reply),
        }),
        "pcall" => function(lua, |args| give(&args, call(&args)?)),
        "error_reply" => function(lua, |args| line_reply(&args, error_reply)),
        "status_reply" => function(lua, |args| line_reply(&args, Reply::Status)),
        "sha1hex" => function(lua, sha1_hex),
        "setresp" => function(lua, set_protocol),
        "set_repl" => function(lua, set_replication),
        "log" => function(lua, log),
        "replicate_commands" => function(lua, |args| args.give(true)),
        "LOG_DEBUG" | "REPL_NONE" => lua.pack(0),
        "LOG_VERBOSE" | "REPL_AOF" => lua.pack(1),
        "LOG_NOTICE" | "REPL_REPLICA" | "REPL_SLAVE" => lua.pack(2),
        "LOG_WARNING" | "REPL_ALL" => lua.pack(3),
        "REDIS_VERSION" => lua.pack("7.0.15"),
        "REDIS_VERSION_NUM" => lua.pack(0x07_00_0f),
        _ => Ok(Value::Nil),
    }
}

/// Returns a reply to the script, as a Lua value.
fn give(args: &Args, reply: Reply) -> Result<MultiValue> {
    session::hold(args.lua, ReplySize::of(&reply).memory_bytes())?;
    args.give(convert::to_value(args.lua, reply)?)
}

fn throw(lua: &Lua, error: Reply) -> Error {
    convert::to_value(lua, error).map_or_else(|failure| failure, |value| errors::throw(lua, value))
}

fn refuse(args: &Args, why: &str) -> Result<MultiValue> {
    Err(throw(args.lua, Reply::error(format!("ERR {why}"))))
}

/// Turns the arguments into a command, and runs it. Its error is a reply too.
fn call(args: &Args) -> Result<Reply> {
    session::charge_copy(args.lua, args.bytes())?;
    let numbers = args.values.iter().filter_map(as_number);
    charge(
        args.lua,
        numbers.map(cost::of_printing).sum::<u64>() as usize,
    )?;

    let word = |value: &Value| match value {
        Value::String(text) => Some(Bytes::copy_from_slice(&text.as_bytes())),
        other => as_number(other).map(|number| score_text(number).into()),
    };
    Ok(match args.values.iter().map(word).collect() {
        Some(words) => run(args.lua, words)?,
        None => Reply::error("ERR Lua redis lib command arguments must be strings or integers"),
    })
}

/// Runs a command for a script. Of those without a key, only `PING`, `ECHO` and `TIME` are served.
fn run(lua: &Lua, words: Vec<Bytes>) -> Result<Reply> {
    let Some((name, arguments)) = words.split_first() else {
        return Ok(Reply::error(
            "ERR Please specify at least one argument for this redis lib call",
        ));
    };

    let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
    let mut session = Session::of(lua)?;
    Ok(match arguments {
        [] if is("ping") => Reply::status("PONG"),
        [text] if is("ping") || is("echo") => Reply::Bulk(text.clone()),
        [] if is("time") => {
            let now_ms = session.key.context().now_ms;
            let parts = [now_ms / 1000, now_ms % 1000 * 1000];
            Reply::Array(parts.map(|part| Reply::bulk(part.to_string())).into())
        }
        _ if is("ping") => Reply::error("ERR wrong number of arguments for 'ping' command"),
        _ if is("echo") || is("time") => Reply::error(WRONG_ARITY),
        _ if Command::find(name).is_some() => match Command::parse(words) {
            Ok(command) if command.spec().group == Group::Scripts => Reply::error(NOT_ALLOWED),
            Ok(command) => session.run(lua, &command)?,
            Err(_) => Reply::error(WRONG_ARITY),
        },
        // Redis forbids some commands in scripts too. It serves the `missing` ones, so a script
        // that ends with their error has no effect.
        _ if unserved::is_forbidden(name) => Reply::error(NOT_ALLOWED),
        _ => match unserved::missing(name) {
            Some(name) => session.key.refuse(Reply::error(format!(
                "{UNKNOWN}: DynamoKV does not serve '{name}' in scripts; call only commands on \
                 the script's key"
            ))),
            None => Reply::error(UNKNOWN),
        },
    })
}

fn line_reply(args: &Args, create: fn(Bytes) -> Reply) -> Result<MultiValue> {
    match (args.get(1), args.values.len()) {
        (Value::String(text), 1) => give(args, create(convert::line(args.lua, text)?)),
        _ => give(args, Reply::error("ERR wrong number or type of arguments")),
    }
}

/// Implements `redis.error_reply`. A text of one word gets the code `ERR`.
fn error_reply(text: Bytes) -> Reply {
    let text = text.strip_prefix(b"-").unwrap_or(&text);
    let code: &[u8] = if text.contains(&b' ') { b"" } else { b"ERR " };
    Reply::Error([code, text].concat().into())
}

fn sha1_hex(args: Args) -> Result<MultiValue> {
    if args.values.len() != 1 {
        return refuse(&args, "wrong number of arguments");
    }
    charge(args.lua, 500 + 3 * args.bytes())?;
    let bytes = args
        .lua
        .coerce_string(args.get(1).clone())?
        .map(|text| text.as_bytes());
    args.give(source::digest(bytes.as_deref().unwrap_or_default()))
}

fn set_protocol(args: Args) -> Result<MultiValue> {
    let protocol = match (args.values.len(), args.integer(1)) {
        (1, Ok(2)) => Protocol::Resp2,
        (1, Ok(3)) => Protocol::Resp3,
        (1, _) => return refuse(&args, "RESP version must be 2 or 3."),
        _ => return refuse(&args, "redis.setresp() requires one argument."),
    };
    Session::of(args.lua)?.protocol = protocol;
    args.give(())
}

/// Only checks its argument: every write is replicated.
fn set_replication(args: Args) -> Result<MultiValue> {
    match (args.values.len(), args.integer(1)) {
        (1, Ok(0..=3)) => args.give(()),
        (1, _) => refuse(
            &args,
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ),
        _ => refuse(&args, "redis.set_repl() requires two arguments."),
    }
}

/// Only checks its arguments: a client cannot write to the log of a node.
fn log(args: Args) -> Result<MultiValue> {
    match (args.values.len(), args.integer(1)) {
        (0 | 1, _) => refuse(&args, "redis.log() requires two arguments or more."),
        (_, Ok(0..=3)) => args.give(()),
        (_, Ok(_)) => refuse(&args, "Invalid debug level."),
        (_, Err(_)) => refuse(&args, "First argument must be a number (log level)."),
    }
}
