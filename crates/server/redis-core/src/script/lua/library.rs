//! Builds the libraries of Redis scripts: read-only Lua tables whose members are created on first
//! use, so that a script starts sooner.
//!
//! A *native* is a function or table of Lua's own standard library. Scripts reach natives only
//! through the libraries made here, which [`charge`] their work against the limit of the script.

use mlua::{FromLua, Lua, MultiValue, Result, Table, Value};

use super::args::{Args, LOSSY_COPIES};
use super::errors;
use super::session::{self, Session, charge};

/// The name in the registry of Lua's own globals, which no script can reach.
const NATIVES: &str = "natives";
/// The name in the registry of the set of all libraries.
const LIBRARIES: &str = "libraries";
/// The name in the registry of the function that refuses a write.
const REFUSE: &str = "refuse";

/// Greatest number of library functions that run within each other. Lua's own limit is too high
/// for a stack of 2 MiB in a build without optimization.
const NESTING_MAX: usize = 32;

/// Returns the member of a library that has this name, or nil.
pub(super) type Members = fn(&Lua, &str) -> Result<Value>;

/// Prepares the registry, while the globals are still Lua's own.
pub(super) fn prepare(lua: &Lua) -> Result<()> {
    let refuse = function(lua, |args| Err(errors::raise(args.lua, READ_ONLY)))?;
    lua.set_named_registry_value(REFUSE, refuse)?;
    lua.set_named_registry_value(NATIVES, lua.globals())?;
    lua.set_named_registry_value(LIBRARIES, lua.create_table_with_capacity(0, 4)?)
}

pub(super) fn create(lua: &Lua, members: Members) -> Result<Table> {
    create_with(lua, lua.create_table()?, members)
}

/// Creates a library that has the entries of `known` too.
pub(super) fn create_with(lua: &Lua, known: Table, members: Members) -> Result<Table> {
    let find = lua.create_function(move |lua, (known, name): (Table, Value)| {
        charge(lua, 500)?;
        let member = match &name {
            // The name is charged as a copy, since an error may quote it. `scope` releases that
            // memory afterwards.
            Value::String(name) => session::scope(lua, || {
                session::charge_copy(lua, LOSSY_COPIES * name.as_bytes().len())?;
                members(lua, &name.to_string_lossy())
            })?,
            _ => return Ok(Value::Nil),
        };
        known.raw_set(name, &member)?;
        Ok(member)
    })?;
    known.set_metatable(Some(lua.create_table_from([("__index", find)])?))?;
    // The library itself stays empty, so that each write reaches `__newindex`. Reads go on to
    // `known`, which caches what `find` has created.
    let guard = lua.create_table_with_capacity(0, 3)?;
    let library = lua.create_table()?;
    guard.raw_set("__index", known)?;
    guard.raw_set("__newindex", lua.named_registry_value::<Value>(REFUSE)?)?;
    // `getmetatable` returns the library itself, which is as read-only as Redis' metatable.
    guard.raw_set("__metatable", &library)?;
    library.set_metatable(Some(guard))?;
    lua.named_registry_value::<Table>(LIBRARIES)?
        .raw_set(&library, true)?;
    Ok(library)
}

pub(super) const READ_ONLY: &str = "Attempt to modify a readonly table";

pub(super) fn is_library(lua: &Lua, table: &Table) -> Result<bool> {
    // Not by `Table::metatable`, which panics if the arguments have used up the references.
    lua.named_registry_value::<Table>(LIBRARIES)?.raw_get(table)
}

/// Creates a function whose calls are charged.
pub(super) fn function(
    lua: &Lua,
    body: impl Fn(Args) -> Result<MultiValue> + 'static,
) -> Result<Value> {
    let function = lua.create_function(move |lua, values: MultiValue| {
        charge(lua, 150 + 30 * values.len())?;
        if Session::of(lua)?.nesting == NESTING_MAX {
            let message = "C stack overflow";
            // Redis allows more, so a script that ends with this error has no effect.
            errors::note_refusal(lua, message);
            return Err(errors::throw(lua, message));
        }
        Session::of(lua)?.nesting += 1;
        let results = session::scope(lua, || body(Args { lua, values }));
        Session::of(lua)?.nesting -= 1;
        results
    });
    function.map(Value::Function)
}

/// Returns a global of Lua's own.
pub(super) fn native<T: FromLua>(lua: &Lua, name: &str) -> Result<T> {
    lua.named_registry_value::<Table>(NATIVES)?.raw_get(name)
}

/// Returns a function of Lua's own library, behind a charge for what its arguments make it do.
pub(super) fn charged(
    lua: &Lua,
    library: &'static str,
    name: &str,
    work: fn(&Args) -> Result<usize>,
) -> Result<Value> {
    let name = name.to_owned();
    function(lua, move |args| {
        charge(args.lua, work(&args)?)?;
        args.forward(library, &name)
    })
}
