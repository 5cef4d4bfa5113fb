//! The base functions of Lua, such as `pcall` and `load`, that scripts get in place of Lua's own.
//! These versions behave as in Redis, and let no script escape its limits.
//!
//! To *charge* is to count estimated nanoseconds against those limits, and the *hook* is the
//! callback that charges for Lua instructions (see `session`).
//! `errors::attempt` calls a function and catches its error, and `errors::refuse` raises an error
//! that Redis would not have had.

use mlua::{MultiValue, Nil, Result, Table, Value};

use super::args::Args;
use super::session::{self, append, charge};
use super::{errors, library, source};

/// Implements `pcall`. As in Redis, the error of a command is caught as its text.
pub(super) fn pcall(mut args: Args) -> Result<MultiValue> {
    let function = args.values.pop_front().unwrap_or_default();
    let lua = args.lua;
    match errors::attempt(lua, function, args.values)? {
        Ok(values) => lua.pack_multi((true, values)),
        Err(Value::Table(error)) => match error.raw_get("err")? {
            Value::String(text) => lua.pack_multi((false, text)),
            _ => lua.pack_multi((false, error)),
        },
        Err(error) => lua.pack_multi((false, error)),
    }
}

/// Implements `xpcall`. The handler runs after the stack has unwound: for an error of the hook, Lua
/// would run it with the hook turned off.
pub(super) fn xpcall(args: Args) -> Result<MultiValue> {
    match errors::attempt(args.lua, args.get(1), ())? {
        Ok(values) => args.give((true, values)),
        Err(error) => match errors::attempt(args.lua, args.get(2), error)? {
            Ok(mut values) => args.give((false, values.pop_front())),
            Err(_) => args.give((false, "error in error handling")),
        },
    }
}

/// Implements `error`. It throws its value, of which `mlua` would keep only a text if Lua's own
/// function raised it.
pub(super) fn error(args: Args) -> Result<MultiValue> {
    let lua = args.lua;
    let level = args.integer_or(2, 1)?;
    Err(match lua.coerce_string(args.get(1).clone())? {
        Some(message) if level > 0 => {
            session::charge_copy(lua, message.as_bytes().len())?;
            let text = [
                errors::position(lua, level as usize).as_bytes(),
                &message.as_bytes(),
            ]
            .concat();
            errors::throw(lua, session::string(lua, &text)?)
        }
        _ => errors::throw(lua, args.get(1)),
    })
}

pub(super) fn load_string(args: Args) -> Result<MultiValue> {
    let code = args.string(1)?.as_bytes();
    compile(&args, &code, &code)
}

/// Implements `load`. It reads all pieces first: the parser does not protect the name of its chunk
/// from a reader that runs the collector.
pub(super) fn load(args: Args) -> Result<MultiValue> {
    let reader = args
        .get(1)
        .as_function()
        .ok_or_else(|| args.expected(1, "function"))?;
    let mut code = Vec::new();
    while let Value::String(piece) = errors::call(args.lua, reader, ())?
        && piece != ""
    {
        append(args.lua, &mut code, &piece.as_bytes())?;
    }
    compile(&args, &code, b"=(load)")
}

fn compile(args: &Args, code: &[u8], default_name: &[u8]) -> Result<MultiValue> {
    source::check_length(code).map_err(|why| errors::refuse(args.lua, why))?;

    let given = args.get(2).as_string().map(|name| name.as_bytes());
    let name = given.as_deref().unwrap_or(default_name).iter();
    let name: Vec<u8> = name
        .copied()
        .take_while(|&byte| byte != 0)
        .take(256)
        .collect();
    match source::compile(args.lua, code, &String::from_utf8_lossy(&name))? {
        Ok(function) => args.give(function),
        Err(message) => args.give((Nil, message)),
    }
}

/// Implements `collectgarbage`. A script cannot tune the collector, which could then run in full at
/// each allocation.
pub(super) fn collect_garbage(args: Args) -> Result<MultiValue> {
    let lua = args.lua;
    match args.get(1).as_string() {
        Some(option) if option == "count" => args.give(lua.used_memory() as f64 / 1024.0),
        Some(option) if option != "collect" && option != "step" => args.give(0),
        option => {
            charge(lua, lua.used_memory())?;
            lua.gc_collect()?;
            if option.is_some_and(|option| option == "step") {
                args.give(true)
            } else {
                args.give(0)
            }
        }
    }
}

/// Implements `setfenv`, except for level 0. The globals of the thread stay empty, because `mlua`
/// searches them and their tables at each error. That can take hours, and no limit interrupts it.
pub(super) fn set_environment(mut args: Args) -> Result<MultiValue> {
    args.table(2)?;
    if !args.get(1).is_function() {
        let level = match args.integer(1)? {
            0 => {
                return Err(errors::refuse(
                    args.lua,
                    "'setfenv' cannot change level 0; name a function or a level from 1 on",
                ));
            }
            // The level is moved by one, since this function is on Lua's stack too.
            level => level.saturating_add(level.signum()),
        };
        args.values[0] = Value::Number(level as f64);
    }
    args.forward("_G", "setfenv")
}

/// Returns the first argument, if that is a table that a script may change. Libraries are
/// read-only.
pub(super) fn writable<'a>(args: &'a Args) -> Result<&'a Table> {
    let table = args.table(1)?;
    if library::is_library(args.lua, table)? {
        return Err(errors::throw(args.lua, library::READ_ONLY));
    }
    Ok(table)
}
