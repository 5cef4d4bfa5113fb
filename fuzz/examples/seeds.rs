//! Writes the seed corpus of the fuzz targets: small values of every type, with and without gaps,
//! the scripts of the tests, and calls of each function that scripts have.
//!
//! `cargo run --manifest-path fuzz/Cargo.toml --example seeds`

use std::path::Path;
use std::{fs, io};

use dynamokv_storage::{State, Value, encode_state};
use dynamokv_vclock::{ActorId, CausalContext, ContextToken, Dot, Epoch, HybridTime, Siblings};

/// The libraries of scripts, with their functions.
const FUNCTIONS: [(&str, &str); 9] = [
    (
        "_G",
        "assert collectgarbage error gcinfo getfenv getmetatable ipairs load loadstring next pairs \
         pcall rawequal rawget rawset select setfenv setmetatable tonumber tostring type unpack \
         xpcall",
    ),
    (
        "bit",
        "arshift band bnot bor bswap bxor lshift rol ror rshift tobit tohex",
    ),
    (
        "cjson",
        "decode decode_max_depth encode encode_invalid_numbers encode_keep_buffer encode_max_depth \
         encode_number_precision",
    ),
    ("cmsgpack", "pack unpack unpack_limit unpack_one"),
    (
        "math",
        "abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp ldexp log log10 max min \
         mod modf pow rad random randomseed sin sinh sqrt tan tanh",
    ),
    (
        "redis",
        "call error_reply log pcall replicate_commands set_repl setresp sha1hex status_reply",
    ),
    (
        "string",
        "byte char find format gfind gmatch gsub len lower match rep reverse sub upper",
    ),
    ("struct", "pack size unpack"),
    (
        "table",
        "concat foreach foreachi getn insert maxn remove sort",
    ),
];

fn main() -> io::Result<()> {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let decode = corpus.join("decode");
    let record = corpus.join("record");
    fs::create_dir_all(&decode)?;
    fs::create_dir_all(&record)?;
    for actors in [0, 1, 3, 6] {
        for gap in [false, true] {
            for (kind, bytes) in kinds(&context(actors, gap)) {
                fs::write(decode.join(format!("{kind}-{actors}-{gap}")), bytes)?;
            }
            for (kind, bytes) in bodies(&context(actors, gap)) {
                fs::write(record.join(format!("{kind}-{actors}-{gap}")), bytes)?;
            }
        }
    }

    let script = corpus.join("script");
    fs::create_dir_all(&script)?;
    for (number, bytes) in scripts().chain(calls()).enumerate() {
        let memory = u16::MAX.to_be_bytes();
        fs::write(
            script.join(number.to_string()),
            [&memory, &bytes[..]].concat(),
        )?;
    }
    Ok(())
}

fn scripts() -> impl Iterator<Item = Vec<u8>> {
    let files = [
        include_str!("../../crates/server/redis-core/tests/oracle/scripts.lua"),
        include_str!("../../crates/server/redis-core/tests/scripts/deep.lua"),
        include_str!("../../crates/server/redis-core/tests/scripts/endless.lua"),
        include_str!("../../crates/server/redis-core/tests/scripts/fixes.lua"),
    ];
    files.into_iter().flat_map(str::lines).map(Vec::from)
}

/// Inputs for `calls.lua`: each function, with what each parser reads.
fn calls() -> impl Iterator<Item = Vec<u8>> {
    let arguments: [&[&[u8]]; 8] = [
        &[&[1, 1], br#"{"a":[1.5e3,null,"\ud83d\ude00\n"]}"#],
        &[&[1, 1], b"\x82\xa1a\xdc\x00\x01\xd1\x01\x02\x01\xd9\x01b"],
        &[&[2, 1, 2], b">!4i2Bc0sd", b"ab\x01cd\x000123456789"],
        &[
            &[3, 1, 2, 3],
            b"a(b) 12",
            b"(%a+)%b()%f[%s].-[0-9]*$",
            b"%1",
        ],
        &[&[3, 1, 4, 2], b"%-5.2f %q", b"text", b"12"],
        &[&[4, 1, 24, 4, 2], b"zadd", b"member", b"12"],
        &[&[3, 29, 6, 13]],
        &[&[2, 29, 34]],
    ];
    let names = FUNCTIONS.into_iter().flat_map(|(library, names)| {
        names
            .split(' ')
            .map(move |name| format!("{library}.{name}"))
    });
    names.flat_map(move |name| {
        arguments.map(|words| [&[b"", name.as_bytes()], words].concat().join(&255))
    })
}

/// Encodes the context in each form that a decoder reads.
fn kinds(context: &CausalContext) -> [(&'static str, Vec<u8>); 5] {
    let mut vector = Vec::new();
    let mut bare = Vec::new();
    let mut siblings = Vec::new();
    context.vector().encode(&mut vector);
    context.encode(&mut bare);
    let dot = Dot::new(ActorId::new(9, Epoch(1)), 1);
    let mut state = Siblings::delta(dot, 7, context);
    // Two states, one after the other: the first lacks what the second has seen.
    for value in [8, 9] {
        let client = state.context().clone();
        state.encode_with(&mut siblings, |value, out| out.push(*value));
        let dot = Dot::new(dot.actor, u64::from(value));
        state.join(Siblings::delta(dot, value, &client));
    }
    let postcard = postcard::to_vec(&state).unwrap_or_default();
    let token = ContextToken::seal(context, b"default", b"cart");
    [
        ("vector", vector),
        ("context", bare),
        ("siblings", siblings),
        ("postcard", postcard),
        ("token", token),
    ]
}

/// Bodies of records, without format and checksum: with a position, without one, and only the
/// state.
fn bodies(context: &CausalContext) -> [(&'static str, Vec<u8>); 3] {
    let actor = ActorId::new(9, Epoch(1));
    let text = Value {
        content_type: Some("text/plain".into()),
        ..Value::new(HybridTime(7), "body")
    };
    let mut state = State::delta(Dot::new(actor, 1), text, context);
    let tombstone = Value::tombstone(HybridTime(8));
    state.join(State::delta(Dot::new(actor, 2), tombstone, context));
    let state = encode_state(&state);
    let position = [[1].as_slice(), &[3; 24], &state].concat();
    let bare = [[0].as_slice(), &state].concat();
    [("position", position), ("none", bare), ("state", state)]
}

fn context(actors: u64, gap: bool) -> CausalContext {
    let dots = (0..actors).flat_map(|number| {
        let actor = ActorId::new(number / 2, Epoch(number << 24));
        let beyond = gap.then_some(5);
        [1, 2]
            .into_iter()
            .chain(beyond)
            .map(move |n| Dot::new(actor, n))
    });
    dots.collect()
}
