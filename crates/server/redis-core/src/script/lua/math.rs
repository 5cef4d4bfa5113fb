//! The Lua library `math` of Redis scripts. Its random numbers come from the seed in the `Context`
//! of the key, so that a run can be repeated.
//!
//! Most functions are Lua's own (*native*). A *charged* one first counts its estimated nanoseconds
//! against the limit of the script.

use mlua::{Lua, MultiValue, Result, Table, Value};

use super::args::Args;
use super::errors;
use super::library::{charged, function, native};
use super::session::Session;

/// Returns the member of `math` that has this name, or nil.
pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    match name {
        "random" => function(lua, random),
        "randomseed" => function(lua, |args| {
            let seed = args.integer(1)?.cast_unsigned();
            Session::of(args.lua)?.random.seed(seed);
            args.give(())
        }),
        // Lua's own `max` and `min` could parse thousands of long strings without being charged.
        "max" => function(lua, |args| extreme(&args, f64::gt)),
        "min" => function(lua, |args| extreme(&args, f64::lt)),
        // A remainder costs extra, since its time grows with the difference of the exponents.
        "fmod" | "mod" => charged(lua, "math", name, |args| {
            Ok(args.bytes().saturating_add(1_000))
        }),
        _ => native::<Table>(lua, "math")?.raw_get(name),
    }
}

fn extreme(args: &Args, is_beyond: fn(&f64, &f64) -> bool) -> Result<MultiValue> {
    let mut extreme = args.number(1)?;
    for position in 2..=args.values.len() {
        let number = args.number(position)?;
        if is_beyond(&number, &extreme) {
            extreme = number;
        }
    }
    args.give(extreme)
}

fn random(args: Args) -> Result<MultiValue> {
    let range = match args.values.len() {
        0 => return args.give(Session::of(args.lua)?.random.f64()),
        1 => 1..=args.integer(1)?,
        2 => args.integer(1)?..=args.integer(2)?,
        _ => return Err(errors::raise(args.lua, "wrong number of arguments")),
    };
    if range.is_empty() {
        return Err(args.bad(args.values.len(), "interval is empty"));
    }
    args.give(Session::of(args.lua)?.random.i64(range))
}
