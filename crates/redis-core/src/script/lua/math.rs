//! The library `math`, with random numbers that come from the seed of the key.

use mlua::{Lua, MultiValue, Result, Table, Value};

use super::args::Args;
use super::errors;
use super::library::{charged, function, native};
use super::session::Session;

pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    match name {
        "random" => function(lua, random),
        "randomseed" => function(lua, |args| {
            let seed = args.integer(1)?.cast_unsigned();
            Session::of(args.lua)?.random.seed(seed);
            args.give(())
        }),
        // Their time grows with the difference of the exponents.
        "fmod" | "mod" => charged(lua, "math", name, |_| Ok(1_000)),
        _ => native::<Table>(lua, "math")?.raw_get(name),
    }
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
