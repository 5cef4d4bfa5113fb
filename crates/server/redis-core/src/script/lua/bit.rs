//! The Lua library `bit` of Redis scripts: operations on 32 bits, with signed results.

use mlua::{Lua, MultiValue, Result, Value};

use super::args::Args;
use super::library::function;

/// Returns the function of `bit` that has this name, or nil.
pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    let unary = |apply: fn(u32) -> u32| {
        function(lua, move |args| {
            args.give(apply(bits(&args, 1)?).cast_signed())
        })
    };
    let shift = |apply: fn(u32, u32) -> u32| {
        function(lua, move |args| {
            args.give(apply(bits(&args, 1)?, bits(&args, 2)? % 32).cast_signed())
        })
    };
    let fold = |apply: fn(u32, u32) -> u32| {
        function(lua, move |args| {
            let next = |all, position| bits(&args, position).map(|one| apply(all, one));
            args.give(
                (2..=args.values.len())
                    .try_fold(bits(&args, 1)?, next)?
                    .cast_signed(),
            )
        })
    };

    match name {
        "tobit" => unary(|bits| bits),
        "bnot" => unary(|bits| !bits),
        "bswap" => unary(u32::swap_bytes),
        "band" => fold(|a, b| a & b),
        "bor" => fold(|a, b| a | b),
        "bxor" => fold(|a, b| a ^ b),
        "lshift" => shift(|bits, by| bits << by),
        "rshift" => shift(|bits, by| bits >> by),
        "arshift" => shift(|bits, by| (bits.cast_signed() >> by).cast_unsigned()),
        "rol" => shift(u32::rotate_left),
        "ror" => shift(u32::rotate_right),
        "tohex" => function(lua, to_hex),
        _ => Ok(Value::Nil),
    }
}

/// Returns the low 32 bits of an argument, rounded to a whole number.
fn bits(args: &Args, position: usize) -> Result<u32> {
    Ok(args.number(position)?.round_ties_even() as i64 as u32)
}

/// Implements `bit.tohex`. A negative number of digits asks for upper case.
fn to_hex(args: Args) -> Result<MultiValue> {
    let bits = bits(&args, 1)?;
    let digits = args.integer_or(2, 8)?;
    let text = if digits < 0 {
        format!("{bits:08X}")
    } else {
        format!("{bits:08x}")
    };
    args.give(&text[8 - digits.unsigned_abs().min(8) as usize..])
}
