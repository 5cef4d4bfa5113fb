//! The program `dynamokv`.

use std::process::{Output, Stdio};

use futures_util::{StreamExt, stream};
use serde_json::Value as Json;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::{Answer, Call, IDEMPOTENCY_KEY, NO_CALL, Place, States, content_in, words_in};
use crate::pairs::data::Data::{
    Collection, Counter, Increments, Items, LastWriter, Linearizable, MapOfBytes, MapOfNumbers,
    RedisString, Set, Siblings,
};
use crate::pairs::data::name_of;
use crate::program::{Dynamokv, exit};

const NOT_FOUND: i32 = 3;

fn command(place: &Place, call: Call) -> Option<String> {
    let Place { data, key, .. } = place;
    let own = data.data_type();

    Some(match (call, data) {
        // Members and fields are retried by the same command.
        (Call::Write(digit), _) | (Call::Attempt(digit, _), Set | MapOfBytes) => match data {
            Siblings => format!("put {key} {digit} --blind"),
            LastWriter | Linearizable => format!("put {key} {digit}"),
            Increments => format!("increment {key} {digit}"),
            Items => format!("put {key} --sort {} {digit}", name_of(digit)),
            Counter | Set => format!("{own} add {key} {digit}"),
            MapOfBytes => format!("map set {key} {} {digit}", name_of(digit)),
            MapOfNumbers => format!("map add {key} {} {digit}", name_of(digit)),
            Collection | RedisString => return None,
        },
        (Call::Attempt(digit, first_sent), _) => {
            let write = command(place, Call::Write(digit))?;
            let age = first_sent.map(|sent| format!("--age {}s", sent.elapsed().as_secs() + 1));
            format!(
                "{write} --idempotency-key {IDEMPOTENCY_KEY} {}",
                age.unwrap_or_default()
            )
        }

        (Call::Read, Items) => format!("range {key}"),
        (Call::Read, Counter | RedisString) => format!("counter get {key}"),
        (Call::Read, Set) => format!("set members {key}"),
        (Call::Read, MapOfBytes | MapOfNumbers) => format!("map fields {key}"),
        (Call::Read, _) => format!("get {key}"),
        (Call::List, _) => format!("keys --types --prefix {key}"),

        (Call::Remove(digit), Items) => format!("delete {key} --sort {}", name_of(digit)),
        (Call::Remove(digit), Set) => format!("set remove {key} {digit}"),
        (Call::Remove(digit), _) => format!("map remove {key} {}", name_of(digit)),
        (Call::RemoveAll, Items) => format!("delete {key} --items"),
        (Call::RemoveAll, _) if data.is_crdt() => format!("{own} delete {key}"),
        (Call::RemoveAll | Call::DeleteValue, _) => format!("delete {key}"),
        (Call::DeleteKey, _) => format!("delete {key} --all"),

        (Call::Expire { seconds }, _) if data.is_crdt() => {
            format!("{own} expire {key} --ttl {seconds}s")
        }
        (Call::Expire { seconds }, _) => format!("touch {key} --ttl {seconds}s"),
    })
}

pub(super) async fn call(shell: &Dynamokv, place: &Place, call: Call) -> Answer {
    let command = command(place, call).ok_or(NO_CALL)?;
    let output = shell.run(&arguments(&command, place)).await;
    let json: Json = serde_json::from_slice(&output.stdout).unwrap_or_default();

    match (call, exit(&output)) {
        (Call::Read, 0 | NOT_FOUND) => Ok(content_in(&json)),
        (Call::List, 0) => Ok(words_in(&json["keys"][0]["types"])),
        _ => outcome(&output),
    }
}

pub(super) fn watch<'a>(shell: &Dynamokv, place: &Place) -> States<'a> {
    let command = format!("watch {} --type {}", place.key, place.watch_type());
    let mut child = shell
        .command(&arguments(&command, place))
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();

    // The process ends with the stream that owns it.
    let states = stream::try_unfold((child, lines), async |(child, mut lines)| {
        let Some(line) = lines.next_line().await.unwrap() else {
            return outcome(&child.wait_with_output().await.unwrap()).map(|_| None);
        };
        let json = serde_json::from_str(&line).unwrap();
        Ok(Some((content_in(&json), (child, lines))))
    });
    states.boxed_local()
}

pub(super) async fn run(shell: &Dynamokv, command: &str) -> Answer {
    outcome(&shell.run(&Vec::from_iter(command.split(' '))).await)
}

fn arguments<'a>(command: &'a str, place: &'a Place) -> Vec<&'a str> {
    let common = ["-k", &place.keyspace, "--output", "json"];
    command.split_whitespace().chain(common).collect()
}

fn outcome(output: &Output) -> Answer {
    match exit(output) {
        0 => Ok(String::new()),
        _ => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}
