//! Reads the keys of a running Redis, for an import. No command changes its data.

mod connection;
mod info;
mod reader;
mod url;
mod value;

pub(crate) use connection::Connection;
pub(crate) use info::Info;
pub(crate) use reader::{Outcome, Reader};
pub(crate) use url::Url;
pub(crate) use value::{Form, Value};

use bytes::Bytes;

/// The name and the arguments of a command.
type Words = Vec<Bytes>;

/// Returns the words of a command on a key.
pub(crate) fn on_key(name: &str, key: &Bytes, arguments: &[&str]) -> Words {
    [words(&[name]), vec![key.clone()], words(arguments)].concat()
}

fn words(texts: &[&str]) -> Words {
    let word = |text: &&str| Bytes::copy_from_slice(text.as_bytes());
    texts.iter().map(word).collect()
}
