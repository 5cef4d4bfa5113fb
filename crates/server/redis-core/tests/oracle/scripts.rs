//! Scripts get the same bytes from the library and from `redis-server`.

use bytes::Bytes;
use dynamokv_redis_core::{Command, Context, Key, Protocol, Reply};

use crate::server::{Server, encode, words};

fn commands() -> Vec<Vec<Bytes>> {
    let eval = |name: &'static str, script: &str, rest| {
        [
            vec![name.into(), script.replace("\\n ", "\n").into()],
            words(rest),
        ]
        .concat()
    };
    let lines = include_str!("scripts.lua").lines().skip(1);
    let scripts =
        lines.flat_map(|line| ["eval", "EVAL_RO"].map(|name| eval(name, line, "1 k 10 b")));
    let counts = ["-1 k", "0 k", "2 k", "x k"].map(|rest| eval("eval", "return #ARGV", rest));
    scripts.chain(counts).collect()
}

#[test]
#[ignore = "not checked: needs redis-server; `make test` runs it"]
fn scripts_reply_as_in_redis() {
    let mut server = Server::start();
    for (hello, protocol) in [("hello 2", Protocol::Resp2), ("hello 3", Protocol::Resp3)] {
        server.ask(hello);
        for script in commands() {
            server.ask("del k");
            let mut key = Key::new("k".into(), None, Context::at(0));
            // The second command shows what the script has left.
            for command in [script.clone(), words("type k")] {
                let theirs = server.send(&command).1;
                let ours = key.run(&Command::parse(command).unwrap());
                assert_eq!(encode(&ours, protocol), theirs, "{script:?}");
            }
        }
    }
}

#[test]
#[ignore = "not checked: needs redis-server; `make test` runs it"]
fn every_command_of_redis_7_0_is_known_to_scripts() {
    let mut server = Server::start();
    let info = encode(&server.ask("info server"), Protocol::Resp2);
    if !String::from_utf8_lossy(&info).contains("redis_version:7.0.") {
        return;
    }

    let Reply::Array(names) = server.ask("command list") else {
        panic!("no list of commands");
    };
    for name in names {
        let Reply::Bulk(name) = name else {
            panic!("no name");
        };
        let is_subcommand = name.contains(&b'|');
        let script = "return redis.pcall(ARGV[1])";
        let command = vec!["eval".into(), script.into(), "0".into(), name.clone()];
        let reply = Key::none(Context::at(0)).run(&Command::parse(command).unwrap());
        let unknown = Reply::error("ERR Unknown Redis command called from script");
        assert_eq!(reply == unknown, is_subcommand, "{name:?}");
    }
}
