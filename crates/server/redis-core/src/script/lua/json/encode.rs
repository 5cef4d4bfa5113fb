//! Implements `cjson.encode` for Redis scripts: from Lua values to JSON.
//!
//! It *charges* its work, in estimated nanoseconds, and reserves its buffer before it writes. Both
//! count against the limits of the script.

use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::{DEPTH_MAX, Settings};
use crate::number::significant;
use crate::script::lua::args::{as_number, type_name};
use crate::script::lua::errors::raise;
use crate::script::lua::session::{self, charge};

pub(super) fn encode(lua: &Lua, value: &Value) -> Result<LuaString> {
    let mut encoder = Encoder {
        lua,
        settings: Settings::of(lua),
        out: Vec::new(),
    };
    encoder.value(value, 0)?;
    session::string(lua, &encoder.out)
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        charge(self.lua, 200)?;
        self.reserve(0)?;
        match value {
            // `cjson.null` is a light userdata.
            Value::Nil | Value::LightUserData(_) => self.out.extend(b"null"),
            Value::Boolean(truth) => self.out.extend(truth.to_string().bytes()),
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Table(table) => self.table(table, depth + 1)?,
            other => self.number(other, "type not supported")?,
        }
        Ok(())
    }

    fn number(&mut self, value: &Value, otherwise: &str) -> Result<()> {
        let number = as_number(value).ok_or_else(|| self.refuse(type_name(value), otherwise))?;
        if !number.is_finite() && !self.settings.encodes_invalid_numbers {
            return Err(self.refuse("number", "must not be NaN or Inf"));
        }
        self.out
            .extend(significant(number, self.settings.precision as u8).bytes());
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        charge(self.lua, 4 * bytes.len())?;
        let escaped_length = |byte: &u8| match byte {
            ..b' ' | 127 => 6,
            b'"' | b'\\' | b'/' => 2,
            _ => 1,
        };
        self.reserve(bytes.iter().map(escaped_length).sum())?;

        self.out.push(b'"');
        for &byte in bytes {
            match byte {
                b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                // The bytes 8 to 13 have the escapes `\b \t \n \f \r`, except 11.
                8..=10 | 12 | 13 => self.out.extend([b'\\', b"btn fr"[usize::from(byte - 8)]]),
                ..b' ' | 127 => {
                    charge(self.lua, 80)?;
                    self.out.extend(format!("\\u{byte:04x}").bytes());
                }
                _ => self.out.push(byte),
            }
        }
        self.out.push(b'"');
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth_max {
            return Err(super::too_deep(
                self.lua,
                self.settings.encode_depth_max,
                format!("Cannot serialise, excessive nesting ({depth})"),
            ));
        }
        charge(self.lua, 100)?;
        let length = self.array_length(table)?;
        // An empty table becomes an object.
        let [open, close] = if length > 0 { *b"[]" } else { *b"{}" };
        self.out.push(open);
        if length > 0 {
            for index in 1..=length {
                self.value(&table.raw_get(index)?, depth)?;
                self.out.push(b',');
            }
        } else {
            for entry in table.pairs() {
                let (name, value) = entry?;
                self.name(&name)?;
                self.value(&value, depth)?;
                self.out.push(b',');
            }
        }
        self.out.pop_if(|last| *last == b',');
        self.out.push(close);
        Ok(())
    }

    fn name(&mut self, name: &Value) -> Result<()> {
        if let Value::String(name) = name {
            self.string(&name.as_bytes())?;
        } else {
            self.out.push(b'"');
            self.number(name, "table key must be a number or string")?;
            self.out.push(b'"');
        }
        self.out.push(b':');
        Ok(())
    }

    /// Returns the greatest key if all are positive integers, and otherwise 0.
    fn array_length(&self, table: &Table) -> Result<i64> {
        let mut length = 0;
        let mut count = 0;
        for entry in table.pairs::<Value, Value>() {
            charge(self.lua, 100)?;
            let Value::Integer(index @ 1..) = entry?.0 else {
                return Ok(0);
            };
            length = length.max(index);
            count += 1;
        }
        // The limits of `cjson`: beyond 10 elements, at most half of an array may be holes.
        if length > (2 * count).max(10) {
            return Err(self.refuse("table", "excessively sparse array"));
        }
        Ok(length)
    }

    /// Makes room for `bytes`, and for the numbers and marks that can come before the next value.
    fn reserve(&mut self, bytes: usize) -> Result<()> {
        session::reserve(self.lua, &mut self.out, bytes + 64 + DEPTH_MAX)
    }

    fn refuse(&self, kind: &str, why: &str) -> Error {
        raise(self.lua, format!("Cannot serialise {kind}: {why}"))
    }
}
