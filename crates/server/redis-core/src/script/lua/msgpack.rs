//! The Lua library `cmsgpack` of Redis scripts, which converts between Lua values and MessagePack.
//! The hexadecimal numbers are the *tags* of that format: the first byte of a value, which tells
//! its type.
//!
//! Each step is *charged*: its estimated nanoseconds count against the limit of the script.

use mlua::{Lua, MultiValue, Result, Table, Value};

use super::args::{Args, as_number};
use super::errors::{raise, refuse};
use super::library::function;
use super::session::{self, append, charge};

/// As in Redis, a table that lies deeper is packed as nil.
const PACK_DEPTH_MAX: usize = 16;
const UNPACK_DEPTH_MAX: usize = 128;

/// Returns the function of `cmsgpack` that has this name, or nil.
pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    match name {
        "pack" => function(lua, |args| {
            if args.values.is_empty() {
                return Err(args.bad(0, "MessagePack pack needs input."));
            }
            let mut out = Vec::new();
            args.values
                .iter()
                .try_for_each(|value| pack(args.lua, value, 0, &mut out))?;
            args.give(session::string(args.lua, &out)?)
        }),
        "unpack" => function(lua, |args| Ok(unpack_from(&args, 0, i64::MAX)?.1)),
        "unpack_one" => function(lua, |args| {
            args.give(unpack_from(&args, args.integer_or(2, 0)?, 1)?)
        }),
        "unpack_limit" => function(lua, |args| {
            args.give(unpack_from(
                &args,
                args.integer_or(3, 0)?,
                args.integer(2)?,
            )?)
        }),
        _ => Ok(Value::Nil),
    }
}

fn pack(lua: &Lua, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    charge(lua, 60)?;
    session::reserve(lua, out, 1 + size_of::<u64>())?;
    match value {
        Value::Boolean(truth) => out.push(0xc2 + u8::from(*truth)),
        Value::String(text) => {
            let bytes = text.as_bytes();
            match bytes.len() {
                length @ ..32 => out.push(0xa0 + length as u8),
                length => pack_unsigned(0xd9, length as u64, out),
            }
            append(lua, out, &bytes)?;
        }
        Value::Table(table) if depth < PACK_DEPTH_MAX => pack_table(lua, table, depth + 1, out)?,
        other => match as_number(other) {
            Some(number) => pack_number(number, out),
            None => out.push(0xc0),
        },
    }
    Ok(())
}

/// Packs a number in the shortest form that loses nothing.
fn pack_number(number: f64, out: &mut Vec<u8>) {
    match Some(number as i64).filter(|&whole| whole as f64 == number && whole != i64::MAX) {
        Some(whole @ -32..128) => out.push(whole as u8),
        Some(whole @ 0..) => pack_unsigned(0xcc, whole.cast_unsigned(), out),
        Some(whole) => pack_wide(0xd0, 65 - whole.leading_ones(), whole.cast_unsigned(), out),
        None if f64::from(number as f32) == number => {
            out.extend([0xca].into_iter().chain((number as f32).to_be_bytes()));
        }
        None => out.extend([0xcb].into_iter().chain(number.to_be_bytes())),
    }
}

fn pack_unsigned(first_tag: u8, number: u64, out: &mut Vec<u8>) {
    pack_wide(first_tag, 64 - number.leading_zeros(), number, out);
}

/// The tags from `first_tag` on announce 1, 2, 4 and 8 bytes.
fn pack_wide(first_tag: u8, bits: u32, number: u64, out: &mut Vec<u8>) {
    let width = bits.div_ceil(8).next_power_of_two();
    out.push(first_tag + width.ilog2() as u8);
    out.extend(&number.to_be_bytes()[8 - width as usize..]);
}

fn pack_table(lua: &Lua, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    charge(lua, 60)?;
    let mut count = 0_u32;
    let mut greatest = 0;
    table.for_each(|name: Value, _: Value| {
        let index = name.as_integer().filter(|&index| index > 0);
        count += 1;
        greatest = greatest.max(index.unwrap_or(i64::MAX));
        charge(lua, 60)
    })?;
    // A table is an array if its keys are exactly 1 to `count`.
    let is_array = greatest == i64::from(count);
    // Arrays and maps have no length of one byte, so `first_tag` is one below their tag for two.
    let (short_tag, first_tag) = if is_array { (0x90, 0xdb) } else { (0x80, 0xdd) };
    match count {
        ..16 => out.push(short_tag + count as u8),
        _ => pack_wide(first_tag, (count.ilog2() + 1).max(16), count.into(), out),
    }
    if is_array {
        return table
            .sequence_values()
            .try_for_each(|value| pack(lua, &value?, depth, out));
    }
    table.for_each(|name, value| {
        pack(lua, &name, depth, out).and_then(|()| pack(lua, &value, depth, out))
    })
}

/// Returns the offset behind the values, or -1 at the end, and the values.
fn unpack_from(args: &Args, offset: i64, count_max: i64) -> Result<(i64, MultiValue)> {
    let lua = args.lua;
    let bytes = args.string(1)?.as_bytes();
    let rest = usize::try_from(offset)
        .ok()
        .and_then(|offset| bytes.get(offset..));
    let rest = rest.ok_or_else(|| {
        raise(
            lua,
            format!(
                "Start offset {offset} greater than input length {}.",
                bytes.len()
            ),
        )
    })?;

    let mut reader = Reader { lua, rest };
    let mut values = MultiValue::new();
    while !reader.rest.is_empty() && (values.len() as i64) < count_max {
        args.expect_results(values.len() + 1)?;
        values.push_back(reader.value(0)?);
    }

    let left = reader.rest.len();
    Ok((
        if left == 0 {
            -1
        } else {
            (bytes.len() - left) as i64
        },
        values,
    ))
}

struct Reader<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        charge(self.lua, 120)?;
        let tag = self.unsigned(0)? as u8;
        let count = match tag {
            0x80..=0x9f => u64::from(tag & 15),
            0xdc..=0xdf => self.unsigned(1 + tag % 2)?,
            _ => return self.scalar(tag),
        };
        if depth == UNPACK_DEPTH_MAX {
            return Err(refuse(self.lua, "Too many nested tables in input."));
        }
        let table = self.lua.create_table()?;
        for index in 1..=count {
            let is_map = matches!(tag, ..0x90 | 0xde..);
            let name = if is_map {
                self.value(depth + 1)?
            } else {
                Value::Number(index as f64)
            };
            table.raw_set(name, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn scalar(&mut self, tag: u8) -> Result<Value> {
        Ok(match tag {
            ..0x80 | 0xe0.. => Value::Number(tag.cast_signed().into()),
            0xa0..=0xbf => self.string(u64::from(tag - 0xa0))?,
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(tag == 0xc3),
            0xca => Value::Number(f32::from_bits(self.unsigned(2)? as u32).into()),
            0xcb => Value::Number(f64::from_bits(self.unsigned(3)?)),
            0xcc..=0xcf => Value::Number(self.unsigned(tag - 0xcc)? as f64),
            0xd0..=0xd3 => {
                // Shifting up and back extends the sign.
                let unused = 64 - (8 << (tag - 0xd0));
                Value::Number(
                    ((self.unsigned(tag - 0xd0)? << unused).cast_signed() >> unused) as f64,
                )
            }
            0xd9..=0xdb => self
                .unsigned(tag - 0xd9)
                .and_then(|length| self.string(length))?,
            _ => return Err(raise(self.lua, "Bad data format in input.")),
        })
    }

    fn string(&mut self, length: u64) -> Result<Value> {
        session::string(self.lua, self.take(length as usize)?).map(Value::String)
    }

    /// Reads 2 to the power of `scale` bytes.
    fn unsigned(&mut self, scale: u8) -> Result<u64> {
        Ok(self
            .take(1 << scale)?
            .iter()
            .fold(0, |number, &byte| number << 8 | u64::from(byte)))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.rest
            .split_off(..length)
            .ok_or_else(|| raise(self.lua, "Missing bytes in input."))
    }
}
