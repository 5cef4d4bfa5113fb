//! The Lua library `table`, and `unpack`, with limits on their work.
//!
//! Lua's own versions loop in C, where nothing can stop a script. So each loop here is either
//! *charged* before it begins, or runs where it can be interrupted. To charge is to count estimated
//! nanoseconds against the limit of the script. The *hook* is the callback that charges for Lua
//! instructions; see [`set_hook`].

use mlua::{Function, Lua, MultiValue, Result, Table, Value};

use super::args::{Args, as_number, is_true, length, type_name};
use super::base::writable;
use super::library::{charged, function, native};
use super::session::{HOOK_INTERVAL, Session, charge, set_hook};
use super::{errors, source};

/// Gives each index from `first` to `last` the element that is a `step` further. One move into a
/// sparse table can rehash it, so the loop is in Lua, where the hook interrupts it.
const SHIFT: &str = "
    local t, first, last, step = ...
    if getmetatable(t) == nil then
        for i = first, last, step do t[i] = t[i + step] end
    else
        for i = first, last, step do rawset(t, i, rawget(t, i + step)) end
    end";

/// Returns the function of `table` that has this name, or nil.
pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    match name {
        "concat" => charged(lua, "table", name, concat_work),
        "insert" => function(lua, insert),
        "remove" => function(lua, remove),
        "foreach" => function(lua, |args| with_callback(args, "foreach")),
        "foreachi" => function(lua, |args| with_callback(args, "foreachi")),
        // It visits the whole table, whose size is bounded by that of the heap.
        "maxn" => charged(lua, "table", name, |args| Ok(args.lua.used_memory())),
        "getn" => native::<Table>(lua, "table")?.raw_get(name),
        "sort" => function(lua, sort),
        _ => Ok(Value::Nil),
    }
}

/// Returns an argument as an index. Fails beyond 32 bits, where Lua's library would truncate it.
fn index(args: &Args, position: usize, default: usize) -> Result<i64> {
    let index = i32::try_from(args.integer_or(position, default as i64)?);
    index
        .map(i64::from)
        .map_err(|_| args.bad(position, "position out of bounds"))
}

/// Implements `unpack`. Lua's own function overflows on the length of a long range, and then writes
/// beyond its stack.
pub(super) fn unpack(args: Args) -> Result<MultiValue> {
    let table = args.table(1)?;
    let indexes = args.integer_or(2, 1)?..=args.integer_or(3, table.raw_len() as i64)?;
    let count = indexes.size_hint().0;
    args.expect_results(count)?;

    charge(args.lua, 40 * count)?;
    indexes.map(|index| table.raw_get::<Value>(index)).collect()
}

/// Estimates the work of `table.concat`.
fn concat_work(args: &Args) -> Result<usize> {
    let table = args.table(1)?;
    let work_left = Session::of(args.lua)?.work_left();
    let mut work = 0;
    for index in index(args, 3, 1)?..=index(args, 4, table.raw_len())? {
        work += match table.raw_get(index)? {
            Value::Nil => break,
            Value::String(text) => 100 + 2 * text.as_bytes().len(),
            _ => 400,
        };
        work += 2 * length(args.get(2));
        // The charge will fail anyway, and this loop must be bounded too.
        if work > work_left {
            break;
        }
    }
    Ok(work)
}

fn insert(args: Args) -> Result<MultiValue> {
    let table = writable(&args)?;
    let end = table.raw_len() + 1;
    let position = match args.values.len() {
        2 => end as i64,
        3 if args.get(2).is_nil() => return Err(args.expected(2, "number")),
        3 => index(&args, 2, end)?,
        _ => {
            return Err(errors::raise(
                args.lua,
                "wrong number of arguments to 'insert'",
            ));
        }
    };

    if position < end as i64 {
        shift(args.lua, table, end as i64, position + 1, -1)?;
    }
    table.raw_set(position, args.get(args.values.len()))?;
    args.give(())
}

fn remove(args: Args) -> Result<MultiValue> {
    let table = writable(&args)?;
    let last = table.raw_len() as i64;
    let position = index(&args, 2, last as usize)?;
    if !(1..=last).contains(&position) {
        return args.give(());
    }

    let removed: Value = table.raw_get(position)?;
    if position < last {
        shift(args.lua, table, position, last - 1, 1)?;
    }
    table.raw_set(last, Value::Nil)?;
    args.give(removed)
}

/// Runs [`SHIFT`]. Only one of the four instructions of its loop can be slow, so the hook is called
/// a quarter as often meanwhile.
fn shift(lua: &Lua, table: &Table, first: i64, last: i64, step: i64) -> Result<()> {
    let shift = compiled_shift(lua)?;
    set_hook(lua, 4 * HOOK_INTERVAL)?;
    let result = shift.call((table, first, last, step));
    set_hook(lua, HOOK_INTERVAL)?;
    result
}

/// Returns [`SHIFT`], compiled on first use. It has Lua's own globals, and runs no code of the
/// script, which could find them by `getfenv`.
fn compiled_shift(lua: &Lua) -> Result<Function> {
    if let Some(shift) = lua.named_registry_value("shift")? {
        return Ok(shift);
    }

    let chunk = lua.load(SHIFT).set_name("=");
    let shift = chunk.set_environment(native(lua, "_G")?).into_function()?;
    lua.set_named_registry_value("shift", &shift)?;
    Ok(shift)
}

/// Implements `table.sort`. Each comparison is charged, because some inputs take a quadratic number
/// of them.
fn sort(mut args: Args) -> Result<MultiValue> {
    // Lua adds two indexes in 32 bits. Only a table with holes can be this long.
    if args.table(1)?.raw_len() >= 1 << 30 {
        return Err(args.bad(1, "array too big"));
    }
    if !args.get(2).is_nil() {
        return with_callback(args, "sort");
    }

    args.values = args.give((args.table(1)?, function(args.lua, is_less)?))?;
    args.forward("table", "sort")
}

/// Calls a function of Lua's own that calls its second argument in a loop. The hook would not see a
/// callback that is written in C, so such a one is wrapped in a function whose calls are charged.
fn with_callback(mut args: Args, name: &str) -> Result<MultiValue> {
    // `Function::info` panics if the arguments fill the stack.
    args.expect_results(2)?;
    if let Value::Function(callback) = args.get(2).clone()
        && callback.info().what == "C"
    {
        args.values[1] = function(args.lua, move |args| {
            let lua = args.lua;
            lua.pack_multi(errors::call(lua, &callback, args.values)?)
        })?;
    }
    args.forward("table", name)
}

/// Implements `<` as the default comparison of `sort`, so that it is charged.
fn is_less(args: Args) -> Result<MultiValue> {
    let left = args.get(1);
    let right = args.get(2);
    if let (Some(left), Some(right)) = (as_number(left), as_number(right)) {
        return args.give(left < right);
    }
    if let (Value::String(left), Value::String(right)) = (left, right) {
        charge(args.lua, args.bytes() / 8)?;
        return args.give(*left.as_bytes() < *right.as_bytes());
    }
    if let (left, right) = (type_name(left), type_name(right))
        && left != right
    {
        return Err(errors::throw(
            args.lua,
            format!("attempt to compare {left} with {right}"),
        ));
    }
    // Lua compares all other values itself, since they may have a metamethod `__lt`.
    let compare = source::compile(args.lua, b"local a, b = ... return a < b", "=sort")?;
    let compare = compare.map_err(mlua::Error::runtime)?;
    args.give(is_true(&errors::call(args.lua, compare, (left, right))?))
}
