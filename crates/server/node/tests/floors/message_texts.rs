//! A message is for people, and may be reworded. So the product decides by types, and only the
//! adapters for older peers search or compare the text of a message.

use std::collections::BTreeSet;

use super::{sources, word};

/// The files that serve older peers, which send some facts only as text.
const ADAPTERS: [&str; 2] = [
    "rpc/proto/src/older_peers.rs",
    "server/redis/src/older_peers.rs",
];

/// The other functions that may read a text, by file.
const EXCUSED: &[(&str, &str)] = &[
    // Peers tell only by its text that a membership change has overtaken a write.
    (
        "coordinator/replication/src/coordinator/attempts.rs",
        "note_refusal",
    ),
    // Lua, `object_store` and PEM files offer nothing else.
    ("cli/backup/src/location/s3/failure.rs", "from"),
    ("server/redis-core/src/script/lua/args.rs", "lacks_position"),
    ("server/redis-core/src/script/lua/errors.rs", "caught"),
    (
        "server/redis-core/src/script/lua/errors.rs",
        "is_out_of_memory",
    ),
    ("rpc/security/src/files.rs", "read_key"),
    // These only word a message or a document, or avoid repeating one.
    ("cli/src/command/transfers.rs", "tell"),
    ("cli/src/view/change.rs", "subject"),
    ("server/http/src/schemas.rs", "with_schemas"),
    ("server/node/src/local/error.rs", "in_directory"),
    (
        "server/node/src/requests/crdt/additions.rs",
        "without_advice",
    ),
    ("rpc/src/operator.rs", "worker_title"),
];

/// The names by which the code refers to a message.
const MESSAGES: &str = "message reason error cause why detail failure";
/// The methods that search a text. Those that only reword it, such as `replace`, decide nothing.
const SEARCHES: &str = "contains starts_with ends_with strip_prefix strip_suffix find rfind \
    matches split_once rsplit_once eq";
/// The methods that return the same text in another form.
const CONVERSIONS: &str = "to_string to_lowercase as_str as_bytes as_ref as_deref trim";

#[test]
fn only_adapters_decide_by_the_text_of_a_message() {
    let is_product = |name: &str| {
        let of_tests = ["/tests", "/testing", "/golden.rs"];
        !of_tests.iter().any(|part| name.contains(part))
    };
    let files = Vec::from_iter(sources().filter(|(name, _)| is_product(name)));
    let files = Vec::from_iter(files.iter().map(|(name, code)| (name, tokens(code))));
    let shared = Vec::from_iter(files.iter().flat_map(|(_, code)| phrases(code, true)));

    let mut found = BTreeSet::new();
    for (name, code) in &files {
        if !ADAPTERS.contains(&name.as_str()) {
            let functions = readers(code, &shared).into_iter();
            found.extend(functions.map(|function| (name.as_str(), function)));
        }
    }

    let excused = EXCUSED.iter().copied().collect();
    let wrong = Vec::from_iter(found.symmetric_difference(&excused));
    assert!(
        wrong.is_empty(),
        "decide by a type, or delete the unused excuse: {wrong:#?}"
    );
}

#[test]
fn planted_decisions_by_text_are_found() {
    let is_found = |body: &str| {
        let code = format!("pub const FULL: &str = \"is full\"; fn f<'a>() {{ '\"'; {body}; }}");
        let code = tokens(&code);
        readers(&code, &[]) == ["f"]
    };

    for planted in [
        "failure\n.message\n.contains(word)",
        "error.to_string().starts_with(\"full\")",
        "status.message() != expected",
        "reason == \"full\"",
        "text.ends_with(disk::FULL)",
        "FULL == said",
        "reply.starts_with(b\"-ERR no room\")",
        "match text { \"is full\" => 1 }",
        "matches!(text.as_str(), FULL)",
    ] {
        assert!(is_found(planted), "{planted}");
    }
    for harmless in [
        "failure.reason == Reason::DiskFull",
        "name.strip_prefix(\"token/\")",
        "fail(kind, FULL) // message.contains(FULL)\n",
    ] {
        assert!(!is_found(harmless), "{harmless}");
    }
}

/// Returns the functions that search or compare a message, or any text for a phrase.
fn readers<'a>(code: &[&'a str], shared: &[&'a str]) -> Vec<&'a str> {
    let phrases = BTreeSet::from_iter(phrases(code, false).chain(shared.iter().copied()));
    let is_phrase = |token: &str| has_words(token) || phrases.contains(token);
    let mut function = "";
    let mut found = Vec::new();

    for window in code.windows(5) {
        let reads = match *window {
            ["fn", name, ..] => {
                function = name;
                false
            }
            [text, ".", method, "(", wanted] if is_among(method, SEARCHES) => {
                is_among(text, MESSAGES) || is_phrase(wanted)
            }
            [left, "=" | "!", "=", right, next] => {
                let is_text = |side| side == "message" || is_phrase(side);
                is_text(left)
                    || is_text(right) && next != "."
                    || is_among(left, MESSAGES) && right.ends_with('"')
            }
            ["{" | "}" | "," | "|", pattern, "=", ">", _] | ["(", pattern, ")", "=", ">"] => {
                is_phrase(pattern)
            }
            ["matches", "!", _, ",", pattern] => is_phrase(pattern),
            _ => false,
        };
        found.extend(reads.then_some(function));
    }
    found
}

/// Returns the names of the constants whose text has several words.
fn phrases<'a>(code: &[&'a str], only_public: bool) -> impl Iterator<Item = &'a str> {
    code.windows(7).filter_map(move |window| match *window {
        [before, "const", name, ":", "str", "=", text] if has_words(text) => {
            (!only_public || is_among(before, "pub )")).then_some(name)
        }
        _ => None,
    })
}

fn has_words(token: &str) -> bool {
    let is_word = |part: &&str| part.contains(char::is_alphabetic);
    token.split(' ').filter(is_word).count() > 1
}

fn is_among(token: &str, list: &str) -> bool {
    list.split(' ').any(|name| name == token)
}

/// Splits the code before its tests into names, literals and signs. Leaves out comments, and what
/// does not change which text is meant: references, paths and conversions.
fn tokens(code: &str) -> Vec<&str> {
    let mut rest = code.split("\nmod tests {").next().unwrap().trim_start();
    let mut tokens = Vec::new();

    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_bytes(rest));
        rest = after.trim_start();
        tokens.push(token);

        let left_out = match tokens[..] {
            _ if token.starts_with("//") => 1,
            [.., "&" | "*" | "b"] | [.., "!", "("] => 1,
            [.., "(", ")"] => 2,
            [.., ".", method] if is_among(method, CONVERSIONS) => 2,
            [.., _, ":", ":"] => 3,
            _ => 0,
        };
        tokens.truncate(tokens.len() - left_out);
    }
    tokens
}

/// Returns the length of the first token.
fn token_bytes(code: &str) -> usize {
    let through = |from: usize, end: &str| from + code[from..].find(end).unwrap() + end.len();

    match code.as_bytes() {
        [b'/', b'/', ..] => through(2, "\n"),
        [b'r', b'#', b'"', ..] | [b'b', b'r', b'#', ..] => through(4, "\"#"),
        [b'r', b'"', ..] => through(2, "\""),
        [b'\'', b'\\', ..] => through(3, "'"),
        [b'\'', _, b'\'', ..] => 3,
        bytes @ [b'"', ..] => {
            let mut at = 1;
            while bytes[at] != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            at + 1
        }
        _ => {
            let sign = code.chars().next().unwrap();
            word(code).len().max(sign.len_utf8())
        }
    }
}
