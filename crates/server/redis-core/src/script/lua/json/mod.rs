//! The Lua library `cjson` of Redis scripts, with its settings. Strings are bytes, which need not
//! be UTF-8.

mod decode;
mod encode;

use mlua::{Error, Lua, MultiValue, Result, Value};

use super::args::{Args, is_true};
use super::errors;
use super::library::function;

/// Greatest nesting, whatever a script sets. Each level takes stack.
const DEPTH_MAX: usize = 128;

/// What a script has set by the functions of the library. It lasts for one run.
#[derive(Clone, Copy)]
struct Settings {
    encode_depth_max: usize,
    decode_depth_max: usize,
    precision: usize,
    encodes_invalid_numbers: bool,
}

impl Settings {
    fn of(lua: &Lua) -> Self {
        let default = Self {
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            precision: 14,
            encodes_invalid_numbers: false,
        };
        lua.app_data_ref().map_or(default, |settings| *settings)
    }
}

/// Returns the error for nesting beyond `depth_max`. Unless the script has set that limit, Redis
/// would not have failed, so `refuse` lets a script that ends with the error have no effect.
fn too_deep(lua: &Lua, depth_max: usize, message: String) -> Error {
    match depth_max {
        DEPTH_MAX => errors::refuse(lua, message),
        _ => errors::raise(lua, message),
    }
}

/// Returns the member of `cjson` that has this name, or nil.
pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    // Such a function sets its value if it gets an argument, and returns the value.
    let setting = |field: fn(&mut Settings) -> &mut usize, max: usize| {
        function(lua, move |args| {
            let mut settings = Settings::of(args.lua);
            let value = field(&mut settings);
            *value = match args.integer_or(1, *value as i64)? {
                ..=0 => return Err(args.bad(1, &format!("expected integer between 1 and {max}"))),
                given => given.min(max as i64) as usize,
            };
            let results = args.give(*value);
            args.lua.set_app_data(settings);
            results
        })
    };

    match name {
        "null" => Ok(Value::NULL),
        "encode" => function(lua, |args| {
            args.give(encode::encode(args.lua, only(&args)?)?)
        }),
        "decode" => function(lua, |args| {
            only(&args)?;
            args.give(decode::decode(args.lua, &args.string(1)?.as_bytes())?)
        }),
        "encode_max_depth" => setting(|settings| &mut settings.encode_depth_max, DEPTH_MAX),
        "decode_max_depth" => setting(|settings| &mut settings.decode_depth_max, DEPTH_MAX),
        "encode_number_precision" => setting(|settings| &mut settings.precision, 14),
        "encode_invalid_numbers" => function(lua, encode_invalid_numbers),
        "encode_keep_buffer" => function(lua, |args| args.give(is_true(args.get(1)))),
        _ => Ok(Value::Nil),
    }
}

/// Returns the one argument, and fails if there are more or none.
fn only<'a>(args: &'a Args) -> Result<&'a Value> {
    match args.values.len() {
        1 => Ok(args.get(1)),
        _ => Err(args.bad(1, "expected 1 argument")),
    }
}

fn encode_invalid_numbers(args: Args) -> Result<MultiValue> {
    let mut settings = Settings::of(args.lua);
    match args.get(1) {
        Value::Nil => {}
        Value::String(word) => settings.encodes_invalid_numbers = word == "on",
        other => settings.encodes_invalid_numbers = is_true(other),
    }
    args.lua.set_app_data(settings);
    args.give(settings.encodes_invalid_numbers)
}
