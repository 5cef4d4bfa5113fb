//! The arguments of a Lua library function that is written in Rust, checked with the messages of
//! Lua.
//!
//! To *charge* is to count estimated nanoseconds against the limit of the script (see `session`).

use mlua::{Error, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};

use super::errors;
use super::session::{self, charge};

/// Most values on the stack of a library function, as in Lua.
pub(super) const VALUES_MAX: usize = 8_000;

/// The memory of a message for each byte that it quotes: three copies, in which a byte that is no
/// UTF-8 takes three.
pub(super) const LOSSY_COPIES: usize = 9;

/// Arguments count from 1, as in Lua.
pub(super) struct Args<'a> {
    pub(super) lua: &'a Lua,
    pub(super) values: MultiValue,
}

impl Args<'_> {
    pub(super) fn get(&self, position: usize) -> &Value {
        self.values.get(position - 1).unwrap_or(&Value::Nil)
    }

    pub(super) fn string(&self, position: usize) -> Result<LuaString> {
        let string = self.lua.coerce_string(self.get(position).clone())?;
        string.ok_or_else(|| self.expected(position, "string"))
    }

    pub(super) fn table(&self, position: usize) -> Result<&Table> {
        self.get(position)
            .as_table()
            .ok_or_else(|| self.expected(position, "table"))
    }

    pub(super) fn number(&self, position: usize) -> Result<f64> {
        if let Some(number) = as_number(self.get(position)) {
            return Ok(number);
        }

        charge(self.lua, 100 + 2 * length(self.get(position)))?;
        let number = self.lua.coerce_number(self.get(position).clone())?;
        number.ok_or_else(|| self.expected(position, "number"))
    }

    pub(super) fn integer(&self, position: usize) -> Result<i64> {
        Ok(self.number(position)? as i64)
    }

    pub(super) fn integer_or(&self, position: usize, default: i64) -> Result<i64> {
        match self.get(position) {
            Value::Nil => Ok(default),
            _ => self.integer(position),
        }
    }

    /// The total length of the strings.
    pub(super) fn bytes(&self) -> usize {
        self.values
            .iter()
            .map(length)
            .fold(0, usize::saturating_add)
    }

    /// Converts the results of the function into Lua values.
    pub(super) fn give(&self, results: impl IntoLuaMulti) -> Result<MultiValue> {
        results.into_lua_multi(self.lua)
    }

    /// Refuses more results than the stack takes, before they are gathered.
    pub(super) fn expect_results(&self, count: usize) -> Result<()> {
        if count.saturating_add(self.values.len()) > VALUES_MAX {
            return Err(errors::raise(self.lua, "too many results to unpack"));
        }
        Ok(())
    }

    /// Calls a function of Lua's own library in place of the running one, and charges its results.
    pub(super) fn forward(self, library: &str, name: &str) -> Result<MultiValue> {
        let lua = self.lua;
        let native: Value = super::library::native::<Table>(lua, library)?.raw_get(name)?;
        match errors::attempt(lua, native, self.values)? {
            Ok(values) => {
                let mut strings = values.iter().filter_map(Value::as_string);
                strings.try_for_each(|string| session::charge(lua, string.as_bytes().len()))?;
                Ok(values)
            }
            // Called from Rust, Lua's function knows neither its name nor the line in the script,
            // so both are filled in.
            Err(Value::String(message)) if lacks_position(&message.as_bytes()) => {
                session::charge_copy(lua, LOSSY_COPIES * message.as_bytes().len())?;
                let message = message.to_string_lossy();
                Err(errors::raise(
                    lua,
                    message.replacen("'?'", &format!("'{name}'"), 1),
                ))
            }
            Err(error) => Err(errors::throw(lua, error)),
        }
    }

    /// Returns Lua's error for an argument of the wrong type.
    pub(super) fn expected(&self, position: usize, kind: &str) -> Error {
        let found = self.values.get(position - 1).map_or("no value", type_name);
        self.bad(position, &format!("{kind} expected, got {found}"))
    }

    /// Returns Lua's error "bad argument", with the name by which the script has called the
    /// function.
    pub(super) fn bad(&self, position: usize, why: &str) -> Error {
        let call = self.lua.inspect_stack(0, |frame| {
            let names = frame.names();
            Some((names.name?.into_owned(), names.name_what == Some("method")))
        });
        let (name, is_method) = call.flatten().unwrap_or_else(|| ("?".into(), false));
        // In a method call, Lua does not count `self`.
        let position = position - usize::from(is_method);
        errors::raise(
            self.lua,
            format!("bad argument #{position} to '{name}' ({why})"),
        )
    }
}

/// Returns whether Lua would have begun a message with the position of a call from a script.
fn lacks_position(message: &[u8]) -> bool {
    !message.starts_with(b"user_script:") && !message.starts_with(b"attempt to ")
}

/// Returns the length of a string, or 0 for any other value.
pub(super) fn length(value: &Value) -> usize {
    value
        .as_string()
        .map_or(0, |string| string.as_bytes().len())
}

/// Returns a number of either of the kinds that `mlua` tells apart.
pub(super) fn as_number(value: &Value) -> Option<f64> {
    value
        .as_number()
        .or(value.as_integer().map(|whole| whole as f64))
}

pub(super) fn is_true(value: &Value) -> bool {
    !matches!(value, Value::Nil | Value::Boolean(false))
}

pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}
