//! The Lua library `string` of Redis scripts. The functions that take a pattern use the matcher in
//! `pattern`, whose work has a limit.
//!
//! The others are mostly Lua's own (*native*), and are *charged* first: their estimated nanoseconds
//! count against the limit of the script.

use std::cell::Cell;
use std::ops::Range;

use mlua::{Function, Lua, LuaString, MultiValue, Nil, Result, Table, Value};

use super::args::{Args, is_true, length, type_name};
use super::errors::{self, raise};
use super::library::{charged, function, native};
use super::pattern::{self, Capture, Matcher};
use super::session::{self, Session, append, charge};

/// Returns the function of `string` that has this name, or nil.
pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    match name {
        "find" => function(lua, find),
        "match" => function(lua, first_match),
        "gmatch" | "gfind" => function(lua, all_matches),
        "gsub" => function(lua, substitute),
        "rep" => function(lua, repeat),
        "len" => native::<Table>(lua, "string")?.raw_get(name),
        "byte" | "sub" => charged(lua, "string", name, |args| {
            Ok(2 * (length(args.get(2)) + length(args.get(3))))
        }),
        "char" | "lower" | "reverse" | "upper" => charged(lua, "string", name, |args| {
            Ok(args.bytes().saturating_mul(2))
        }),
        "format" => charged(lua, "string", name, |args| {
            Ok(args
                .bytes()
                .saturating_mul(4)
                .saturating_add(500 * args.values.len()))
        }),
        _ => Ok(Nil),
    }
}

fn repeat(args: Args) -> Result<MultiValue> {
    let text = args.string(1)?.as_bytes();
    let count = usize::try_from(args.integer(2)?).unwrap_or(0);
    let length = text.len().saturating_mul(count);
    session::charge_copy(args.lua, length)?;
    args.give(session::string(args.lua, &text.repeat(count))?)
}

/// The first two arguments of the functions that take a pattern.
struct Search {
    subject: LuaString,
    pattern: LuaString,
}

#[derive(Clone, Copy)]
enum Syntax {
    Plain,
    /// A pattern that a leading `^` anchors.
    Pattern,
    /// A pattern in which a leading `^` is a character.
    Unanchored,
}

struct Match {
    range: Range<usize>,
    captures: Vec<Capture>,
}

impl Search {
    fn new(args: &Args) -> Result<Self> {
        Ok(Self {
            subject: args.string(1)?,
            pattern: args.string(2)?,
        })
    }

    /// Returns the offset that the third argument names.
    fn start(&self, args: &Args) -> Result<usize> {
        let length = self.subject.as_bytes().len() as i64;
        let position = args.integer_or(3, 1)?;
        let offset = if position < 0 {
            length + position
        } else {
            position - 1
        };
        Ok(offset.clamp(0, length) as usize)
    }

    /// Returns the first match from an offset on, and charges for the search.
    fn next(&self, lua: &Lua, from: usize, syntax: Syntax) -> Result<Option<Match>> {
        let subject = self.subject.as_bytes();
        let pattern = self.pattern.as_bytes();
        let mut matcher = Matcher::new(&subject, Session::of(lua)?.work_left());
        let found = match (syntax, &*pattern) {
            (Syntax::Plain, text) => matcher.find_plain(text, from),
            (Syntax::Pattern, [b'^', pattern @ ..]) => matcher.find(pattern, from..from + 1),
            (_, pattern) => matcher.find(pattern, from..subject.len() + 1),
        };
        charge(lua, 150 + matcher.work)?;

        let found = found.map_err(|error| match error {
            pattern::Error::TooComplex => errors::refuse(lua, "pattern too complex"),
            pattern::Error::Raised(message) => raise(lua, message),
        })?;
        let captures = matcher.captures;
        Ok(found.map(|range| Match { range, captures }))
    }

    fn value(&self, lua: &Lua, capture: &Capture) -> Result<Value> {
        match capture {
            Capture::Open(_) => Err(raise(lua, "unfinished capture")),
            Capture::Position(at) => lua.pack(at + 1),
            Capture::Text(range) => lua.pack(session::string(
                lua,
                &self.subject.as_bytes()[range.clone()],
            )?),
        }
    }

    /// Returns the captures, or the whole match if the pattern has none.
    fn values(&self, lua: &Lua, found: &Match) -> Result<MultiValue> {
        let whole = [Capture::Text(found.range.clone())];
        let captures = if found.captures.is_empty() {
            &whole[..]
        } else {
            &found.captures
        };
        captures
            .iter()
            .map(|capture| self.value(lua, capture))
            .collect()
    }

    /// Appends a replacement in which `%0` to `%9` stand for the match and its captures.
    fn expand(
        &self,
        lua: &Lua,
        mut template: &[u8],
        found: &Match,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let whole = Capture::Text(found.range.clone());
        while let Some(mark) = template.iter().position(|&byte| byte == b'%') {
            append(lua, out, &template[..mark])?;
            let escaped = template.get(mark + 1).copied().unwrap_or(0);
            template = template.get(mark + 2..).unwrap_or_default();
            let capture = match escaped {
                b'0' => Some(&whole),
                b'1' => found.captures.first().or(Some(&whole)),
                b'2'..=b'9' => found.captures.get(usize::from(escaped - b'1')),
                other => {
                    append(lua, out, &[other])?;
                    continue;
                }
            };
            let capture = capture.ok_or_else(|| raise(lua, "invalid capture index"))?;
            append_value(lua, out, self.value(lua, capture)?)?;
        }
        append(lua, out, template)
    }
}

impl Match {
    /// The offset at which the next search begins: one further after an empty match, so that it
    /// ends.
    fn resume(&self) -> usize {
        self.range.end + usize::from(self.range.is_empty())
    }
}

fn find(args: Args) -> Result<MultiValue> {
    let search = Search::new(&args)?;
    let pattern = search.pattern.as_bytes();
    charge(args.lua, 2 * pattern.len())?;
    let is_plain = is_true(args.get(4)) || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte));
    let syntax = if is_plain {
        Syntax::Plain
    } else {
        Syntax::Pattern
    };
    let Some(found) = search.next(args.lua, search.start(&args)?, syntax)? else {
        return args.give(Nil);
    };
    let captures = found
        .captures
        .iter()
        .map(|capture| search.value(args.lua, capture));
    args.give((
        found.range.start + 1,
        found.range.end,
        captures.collect::<Result<MultiValue>>()?,
    ))
}

fn first_match(args: Args) -> Result<MultiValue> {
    let search = Search::new(&args)?;
    match search.next(args.lua, search.start(&args)?, Syntax::Pattern)? {
        Some(found) => search.values(args.lua, &found),
        None => args.give(Nil),
    }
}

/// Implements `string.gmatch`, which returns an iterator.
fn all_matches(args: Args) -> Result<MultiValue> {
    let Search { subject, pattern } = Search::new(&args)?;
    let from = Cell::new(0);
    let next = function(args.lua, move |args| {
        let search = Search::new(&args)?;
        let Some(found) = search.next(args.lua, from.get(), Syntax::Unanchored)? else {
            return args.give(());
        };
        from.set(found.resume());
        search.values(args.lua, &found)
    })?;
    // Subject and pattern are bound to the iterator as its arguments, so that Lua keeps them. The
    // closure must not, because Rust can refer to only 8,000 Lua values at a time.
    charge(args.lua, 2_000)?;
    args.give(
        args.lua
            .unpack::<Function>(next)?
            .bind((subject, pattern))?,
    )
}

/// Implements `string.gsub`.
fn substitute(args: Args) -> Result<MultiValue> {
    let lua = args.lua;
    let search = Search::new(&args)?;
    let replacement = match args.get(3) {
        lookup @ (Value::Table(_) | Value::Function(_)) => lookup.clone(),
        other => Value::String(
            lua.coerce_string(other.clone())?
                .ok_or_else(|| args.bad(3, "string/function/table expected"))?,
        ),
    };
    let is_anchored = search.pattern.as_bytes().starts_with(b"^");
    let count_max = args
        .integer_or(4, i64::MAX)?
        .min(if is_anchored { 1 } else { i64::MAX });

    let subject = search.subject.as_bytes();
    let mut out = Vec::new();
    let mut copied = 0;
    let mut from = 0;
    let mut count = 0;
    while count < count_max
        && let Some(found) = search.next(lua, from, Syntax::Pattern)?
    {
        append(lua, &mut out, &subject[copied..found.range.start])?;
        copied = found.range.end;
        from = found.resume();
        count += 1;

        let value = match &replacement {
            Value::String(template) => {
                search.expand(lua, &template.as_bytes(), &found, &mut out)?;
                continue;
            }
            Value::Table(table) => table.get(search.values(lua, &found)?.pop_front())?,
            function => errors::call(lua, function, search.values(lua, &found)?)?,
        };

        // A replacement of `false` or `nil` keeps the matched text.
        if is_true(&value) {
            append_value(lua, &mut out, value)?;
        } else {
            copied = found.range.start;
        }
    }

    append(lua, &mut out, &subject[copied..])?;
    args.give((session::string(lua, &out)?, count))
}

fn append_value(lua: &Lua, out: &mut Vec<u8>, value: Value) -> Result<()> {
    let kind = type_name(&value);
    let text = lua.coerce_string(value)?;
    let text = text.ok_or_else(|| raise(lua, format!("invalid replacement value (a {kind})")))?;
    append(lua, out, &text.as_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::script::lua::{globals, interpret};
    use crate::tier::by_tier;
    use crate::{Context, Key};

    const PROBE: &str = "
        local subject, pattern, start = ...
        local function show(is_ok, ...)
            local values = {is_ok and select('#', ...) or 'error'}
            for i = 1, is_ok and select('#', ...) or 0 do
                values[i + 1] = tostring((select(i, ...)))
            end
            return table.concat(values, '|')
        end
        local next = subject:gmatch(pattern)
        return {
            show(pcall(string.find, subject, pattern, start)),
            show(pcall(string.match, subject, pattern, start)),
            show(pcall(string.gsub, subject, pattern, '<%0%1>')),
            show(pcall(function() return next(), next(), next() end)),
        }";

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(by_tier(200, 3000)))]

        #[test]
        fn patterns_match_as_in_lua(
            subject in r"[ab1 ()\]^-]{0,8}",
            pattern in r"([ab.()*+?^$\[\]%-]|%[aDsw12]|%b\(\)|%f\[a\]|\[\^?a-b\]|\(.[*-]\)){0,6}",
            start in -3..4,
        ) {
            let arguments = (&*subject, &*pattern, start);
            let probe = |lua: &Lua| lua.load(PROBE).call::<Vec<String>>(arguments);
            let ours = interpret(&mut Key::none(Context::at(0)), false, |lua| {
                globals::install(lua, &[], &[])?;
                probe(lua).map(Ok)
            });
            prop_assert_eq!(ours.unwrap(), probe(&Lua::new()).unwrap());
        }
    }
}
