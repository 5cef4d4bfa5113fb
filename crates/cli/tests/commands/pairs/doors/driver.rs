//! The clients for Python and TypeScript, by the drivers of their conformance suite.
//! `tests/clients/cases.toml` explains the steps.

use std::path::Path;
use std::process::Stdio;

use futures_util::{StreamExt, stream};
use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;

use super::{
    Answer, Call, IDEMPOTENCY_KEY, NO_CALL, NO_VALUE, Place, States, content_in, words_in,
};
use crate::pairs::data::Data::{
    Collection, Counter, Increments, Items, LastWriter, Linearizable, MapOfBytes, MapOfNumbers,
    RedisString, Set, Siblings,
};
use crate::pairs::data::{Data, name_of};

fn step(data: Data, call: Call) -> Option<Json> {
    let own = data.data_type().name();

    Some(match (call, data) {
        // Members and fields are retried by the same call.
        (Call::Write(digit), _) | (Call::Attempt(digit, _), Set | MapOfBytes) => {
            let name = name_of(digit);
            let text = digit.to_string();
            match data {
                Siblings => json!({"do": "put", "value": text, "context": ""}),
                LastWriter | Linearizable => json!({"do": "put", "value": text}),
                Increments => json!({"do": "increment", "by": digit}),
                Items => json!({"do": "put", "sort": name, "value": text}),
                Counter => json!({"do": own, "call": "add", "amount": digit}),
                Set => json!({"do": own, "call": "add", "names": [text]}),
                MapOfBytes => json!({"do": own, "call": "set", "name": name, "value": text}),
                MapOfNumbers => json!({"do": own, "call": "add", "name": name, "amount": digit}),
                Collection | RedisString => return None,
            }
        }
        (Call::Attempt(..), Counter | MapOfNumbers) => return None,
        (Call::Attempt(digit, _), _) => {
            let mut write = step(data, Call::Write(digit))?;
            write["idempotency_key"] = IDEMPOTENCY_KEY.into();
            write
        }

        (Call::Read, Items) => json!({"do": "range"}),
        (Call::Read, Counter | RedisString) => json!({"do": own, "call": "get"}),
        (Call::Read, Set) => json!({"do": own, "call": "members"}),
        (Call::Read, MapOfBytes | MapOfNumbers) => json!({"do": own, "call": "fields"}),
        (Call::Read, _) => json!({"do": "get"}),
        (Call::List, _) => json!({"do": "keys_with_types"}),

        (Call::Remove(digit), Items) => json!({"do": "delete", "sort": name_of(digit)}),
        (Call::Remove(digit), Set) => {
            json!({"do": own, "call": "remove", "names": [digit.to_string()]})
        }
        (Call::Remove(digit), _) => json!({"do": own, "call": "remove", "names": [name_of(digit)]}),
        (Call::RemoveAll, Items) => json!({"do": "delete_range"}),
        (Call::RemoveAll, _) if data.is_crdt() => json!({"do": own, "call": "delete"}),
        (Call::RemoveAll | Call::DeleteValue, _) => json!({"do": "delete"}),
        (Call::DeleteKey, _) => json!({"do": "delete_all"}),

        (Call::Expire { seconds }, _) if data.is_crdt() => {
            json!({"do": own, "call": "expire", "ttl_ms": seconds * 1_000})
        }
        (Call::Expire { seconds }, _) => json!({"do": "touch", "ttl_ms": seconds * 1_000}),
    })
}

/// A driver, which starts with its first step, and takes one step at a time.
pub(super) struct Driver {
    command: &'static [&'static str],
    address: String,
    process: Mutex<Option<Child>>,
}

impl Driver {
    pub(super) fn python(address: &str) -> Self {
        let command = &[
            "target/python/bin/python",
            "tests/clients/driver.py",
            "blocking",
        ];
        Self::new(command, address)
    }

    pub(super) fn typescript(address: &str) -> Self {
        Self::new(&["node", "clients/typescript/build/driver.js"], address)
    }

    fn new(command: &'static [&'static str], address: &str) -> Self {
        Self {
            command,
            address: address.to_owned(),
            process: Mutex::default(),
        }
    }

    pub(super) async fn call(&self, place: &Place, call: Call) -> Answer {
        let result = self
            .ask(place, step(place.data, call).ok_or(NO_CALL)?)
            .await?;
        match call {
            Call::Read => Ok(content_in(&result)),
            Call::List => Ok(words_in(&result["keys"]).replace(&format!("{} ", place.key), "")),
            Call::Expire { .. } if result["missing"] == true => Err(NO_VALUE.to_owned()),
            _ => Ok(String::new()),
        }
    }

    pub(super) fn watch<'a>(&'a self, place: &'a Place) -> States<'a> {
        let steps = stream::iter(["watch"]).chain(stream::repeat("next"));
        let states = steps.then(move |step| async move {
            let step = match place.watch_type() {
                "key" => json!({"do": step, "name": place.keyspace}),
                of => json!({"do": step, "name": place.keyspace, "of": of}),
            };
            Ok(content_in(&self.ask(place, step).await?))
        });
        states.boxed_local()
    }

    async fn ask(&self, place: &Place, mut step: Json) -> Result<Json, String> {
        step["id"] = 0.into();
        step["connect"] = json!({"addresses": [self.address]});
        step["timeout_ms"] = 60_000.into();
        step["keyspace"] = place.keyspace.as_str().into();
        step["key"] = place.key.as_str().into();

        let mut process = self.process.lock().await;
        let process = process.get_or_insert_with(|| self.start());
        let input = process.stdin.as_mut().unwrap();
        input
            .write_all(format!("{step}\n").as_bytes())
            .await
            .unwrap();

        let mut line = String::new();
        let mut output = BufReader::new(process.stdout.as_mut().unwrap());
        output.read_line(&mut line).await.unwrap();

        let result: Json = serde_json::from_str(&line).expect("the driver answers");
        if result["error"].is_null() {
            Ok(result)
        } else {
            Err(line)
        }
    }

    fn start(&self) -> Child {
        Command::new(self.command[0])
            .args(&self.command[1..])
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("`make client-drivers` has built the driver")
    }
}
