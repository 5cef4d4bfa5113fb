//! Raises and catches the errors of scripts, which may be any Lua value. `mlua` raises only errors
//! of its own, so the value waits in Lua's registry while such an error unwinds the stack.
//!
//! A *refusal* is an error that Redis would not have had: a script that ends with one has no
//! effect. To *charge* is to count estimated nanoseconds against the limit of the script.

use mlua::{Error, Function, IntoLua, IntoLuaMulti, Lua, MultiValue, ObjectLike, Result, Value};

use super::args::{VALUES_MAX, type_name};
use super::session::{Session, charge, charge_copy};
use super::{convert, library};
use crate::{Exceeded, Reply};

/// The name in the registry of the value that is being thrown.
const THROWN: &str = "thrown";

/// Returns an error that a script catches as this value.
pub(super) fn throw(lua: &Lua, value: impl IntoLua) -> Error {
    let stored = lua.set_named_registry_value(THROWN, value);
    stored.err().unwrap_or_else(|| Error::external(THROWN))
}

/// Returns an error that a script catches as this message, after the position of the call.
pub(super) fn raise(lua: &Lua, message: impl AsRef<str>) -> Error {
    throw(lua, position(lua, 1) + message.as_ref())
}

/// Returns the error of [`raise`] for a limit that Redis does not have.
pub(super) fn refuse(lua: &Lua, message: impl AsRef<str>) -> Error {
    note_refusal(lua, message.as_ref());
    raise(lua, message)
}

/// Lets a script that ends with this message have no effect.
pub(super) fn note_refusal(lua: &Lua, message: &str) {
    if let Ok(mut session) = Session::of(lua) {
        session.key.refuse(Reply::error(message));
    }
}

/// Returns the prefix of a message for a level of the stack, which is empty outside the script.
pub(super) fn position(lua: &Lua, level: usize) -> String {
    let position = lua.inspect_stack(level, |frame| {
        let name = frame.source().short_src.filter(|name| !name.is_empty())?;
        Some(format!("{name}:{}: ", frame.current_line()?))
    });
    position.flatten().unwrap_or_default()
}

/// Returns the value that an error stands for. Fails if a limit is exceeded, which no script can
/// catch therefore.
pub(super) fn caught(lua: &Lua, error: Value) -> Result<Value> {
    match &error {
        Value::Error(error) => note_out_of_memory(lua, error),
        Value::String(text) if text == "not enough memory" => {
            Session::of(lua)?.key.meter.exceed(Exceeded::Memory);
        }
        _ => {}
    }

    // An error can copy a long message, and `mlua` walks the stack for it.
    charge(lua, 5_000 + lua.used_memory() / 8)?;
    match error {
        Value::Error(error) => match cause(&error) {
            Error::ExternalError(_) => lua.named_registry_value(THROWN),
            Error::RuntimeError(text) => text
                .rsplit_once("\nstack traceback:")
                .map_or(&**text, |parts| parts.0)
                .into_lua(lua),
            // Errors of `mlua` itself, as when it refers to too many values at once.
            other => {
                let message = other.to_string();
                note_refusal(lua, &message);
                message.into_lua(lua)
            }
        },
        value => Ok(value),
    }
}

/// Ends the script if the error comes from a lack of memory.
pub(super) fn note_out_of_memory(lua: &Lua, error: &Error) {
    if is_out_of_memory(lua, error)
        && let Ok(mut session) = Session::of(lua)
    {
        session.key.meter.exceed(Exceeded::Memory);
    }
}

fn is_out_of_memory(lua: &Lua, error: &Error) -> bool {
    // Lua reports a stack that finds no memory to double like one that has reached its limit.
    let needed = 2 * lua.used_memory() + VALUES_MAX * 16;
    let is_tight = Session::of(lua).is_ok_and(|session| needed > session.heap_bytes_max());

    match cause(error) {
        Error::MemoryError(_) => true,
        Error::StackError | Error::BindError => is_tight,
        Error::RuntimeError(text) => {
            is_tight && (text.contains("stack overflow (") || text == "error in error handling")
        }
        _ => false,
    }
}

/// Returns the error inside the wrappers that `mlua` adds for each callback.
fn cause(error: &Error) -> &Error {
    match error {
        Error::CallbackError { cause: inner, .. } => cause(inner),
        other => other,
    }
}

/// Calls a function, and returns its results or the value of its error.
pub(super) fn attempt(
    lua: &Lua,
    function: impl IntoLua,
    arguments: impl IntoLuaMulti,
) -> Result<std::result::Result<MultiValue, Value>> {
    // Not by Lua's `pcall`: with many results it fails an assertion, which aborts a debug build.
    let result: Result<MultiValue> = match function.into_lua(lua)? {
        Value::Function(function) => function.call(arguments),
        Value::Table(table) => table.call(arguments),
        other => Err(Error::runtime(format!(
            "attempt to call a {} value",
            type_name(&other)
        ))),
    };
    match result {
        Ok(values) => charge(lua, 200 + 30 * values.len()).map(|()| Ok(values)),
        Err(error) => caught(lua, Value::Error(error.into())).map(Err),
    }
}

/// Calls a function, and returns its first result. Its error goes on as it is.
pub(super) fn call(
    lua: &Lua,
    function: impl IntoLua,
    arguments: impl IntoLuaMulti,
) -> Result<Value> {
    let mut values = attempt(lua, function, arguments)?.map_err(|error| throw(lua, error))?;
    Ok(values.pop_front().unwrap_or_default())
}

/// Returns the source and line of an error, in its handler.
pub(super) fn origin(lua: &Lua) -> Option<String> {
    (1..8).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            Some(format!(
                "{}:{}",
                frame.source().source?,
                frame.current_line()?
            ))
        })?
    })
}

/// Returns the text of the reply to an error that ends a script.
pub(super) fn text(lua: &Lua, error: Value) -> Result<Vec<u8>> {
    if let Value::Table(table) = &error {
        return Ok(match table.raw_get("err")? {
            Value::String(text) => convert::line(lua, &text)?.into(),
            _ => b"ERR unknown error".into(),
        });
    }
    let text = library::native::<Function>(lua, "tostring")?.call(error)?;
    let line = convert::line(lua, &text)?;
    charge_copy(lua, line.len())?;
    Ok([b"ERR ", &*line].concat())
}
