//! The output of `dynamokv get`, `put`, `touch`, `delete` and `keys`.

use std::fmt::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

use dynamokv::api::NodeNames;
use dynamokv_client::{Context, DataType, Value, Versions, Written};
use serde::Serialize;

use super::{counted, span, utc};
use crate::args::Key;
use crate::content::{Content, to_base64};
use crate::output::{Destination, Ink, Tone, View};

/// The values of a key.
#[derive(Debug, Serialize)]
pub(crate) struct Read {
    keyspace: String,
    key: Content,
    /// The sort key; `None` if it is no item.
    sort: Option<Content>,
    values: Vec<Shown>,
    /// The number of concurrent writes, including hidden deletes and equal values.
    siblings: u32,
    /// Pass it to the next put or delete.
    context: String,
    /// Whether there are more values; read them with `--after` and this context.
    more: bool,
    /// Whether too few replicas have answered.
    pub(crate) degraded: bool,
    coordinator: String,
    /// `None` unless the keyspace is linearizable.
    version: Option<u64>,
    #[serde(skip)]
    names: NodeNames,
}

/// One value of a key or an item.
#[derive(Debug, Serialize)]
pub(super) struct Shown {
    pub(super) value: Content,
    content_type: Option<String>,
    time_ms: u64,
    clock: String,
    /// When the value expires; `None` if it does not.
    expires_ms: Option<u64>,
}

impl Shown {
    /// Says when the value was written, and through which node.
    fn origin(&self, names: &NodeNames) -> String {
        // The clock of a value begins with the id of its coordinator.
        let node = self.clock.split('.').next().unwrap_or_default();
        let node = names.in_text(node);
        format!("(written {}, coordinated by {node})", utc(self.time_ms))
    }
}

impl From<Value> for Shown {
    fn from(value: Value) -> Self {
        Self {
            value: Content::of(&value.bytes),
            content_type: value.content_type,
            time_ms: value.time.millis(),
            clock: value.clock,
            expires_ms: value.expires_ms,
        }
    }
}

impl Read {
    pub(crate) fn new(keyspace: &str, key: &Key, versions: Versions, names: NodeNames) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            key: Content::of(key.key.as_bytes()),
            sort: sort(key),
            values: versions.values.into_iter().map(Shown::from).collect(),
            siblings: versions.siblings,
            context: to_base64(versions.context.as_bytes()),
            more: versions.more,
            degraded: versions.degraded,
            coordinator: versions.coordinator.to_string(),
            version: versions.version,
            names,
        }
    }

    /// Shows the string of a Redis client as the value. Its time, clock and coordinator are unknown.
    pub(crate) fn of_string(
        keyspace: &str,
        key: &Key,
        bytes: &[u8],
        expires_ms: Option<u64>,
    ) -> Self {
        let string = Shown {
            value: Content::of(bytes),
            content_type: None,
            time_ms: 0,
            clock: String::new(),
            expires_ms,
        };

        Self {
            keyspace: keyspace.to_owned(),
            key: Content::of(key.key.as_bytes()),
            sort: None,
            values: vec![string],
            siblings: 0,
            context: String::new(),
            more: false,
            degraded: false,
            coordinator: String::new(),
            version: None,
            names: NodeNames::default(),
        }
    }

    /// Says which version the value has and when it expires, as far as it does, and how its text
    /// differs from its bytes.
    pub(crate) fn notes(&self, destination: Destination) -> impl Iterator<Item = String> {
        let version = self.version.map(|version| format!("version {version}"));
        let difference = self.difference(destination).map(str::to_owned);
        version
            .into_iter()
            .chain(self.expires_in())
            .chain(difference)
    }

    /// Says how the text differs from the value, if that can matter to its reader. A line for a
    /// script is expected to end with a line break.
    fn difference(&self, destination: Destination) -> Option<&'static str> {
        let only = match self.values.as_slice() {
            [only] if !self.more => Some(&only.value),
            _ => None,
        };
        match (only, destination) {
            (Some(Content::Base64(_)), _) => {
                Some("shown as base64, since it is not UTF-8; --raw writes the bytes")
            }
            (_, Destination::Terminal) => None,
            (Some(Content::Text(text)), Destination::Stream) if !text.contains('\n') => None,
            (Some(_), _) => Some("a line break was added; --raw writes only the value"),
            (None, _) => Some(
                "the output lists concurrent values; --sibling writes one of them, and --raw fails if there are several",
            ),
        }
    }

    /// Says when the only value expires; `None` if it does not.
    fn expires_in(&self) -> Option<String> {
        let [only] = self.values.as_slice() else {
            return None;
        };
        let expires_ms = only.expires_ms?;
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
        let now_ms = u64::try_from(since_epoch.as_millis()).ok()?;
        Some(format!(
            "expires in {}",
            span(expires_ms.saturating_sub(now_ms))
        ))
    }
}

impl View for Read {
    fn human(&self, ink: Ink) -> String {
        if let ([only], false) = (self.values.as_slice(), self.more) {
            let (Content::Text(text) | Content::Base64(text)) = &only.value;
            return format!("{text}\n");
        }
        let many = counted(self.values.len() as u64, "value", "values");
        let line = format!("{many}, written concurrently; the next put replaces all of them");
        let mut text = ink.paint(Tone::Warn, &line) + "\n";
        for (number, shown) in (1..).zip(&self.values) {
            let value = shown.value.on_one_line();
            let origin = ink.paint(Tone::Dim, &shown.origin(&self.names));
            let _ = writeln!(text, "{number}  {value}  {origin}");
        }
        if self.more {
            let line = format!("more values: use --after {}", self.context);
            text.push_str(&(ink.paint(Tone::Warn, &line) + "\n"));
        }
        text
    }
}

/// The keys of a keyspace.
#[derive(Debug, Serialize)]
pub(crate) struct Keys {
    keyspace: String,
    keys: Vec<ListedKey>,
}

/// A key of a listing.
#[derive(Debug, Serialize)]
pub(crate) struct ListedKey {
    #[serde(flatten)]
    key: Content,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    types: Vec<&'static str>,
}

impl ListedKey {
    pub(crate) fn new(key: &[u8], types: &[DataType]) -> Self {
        Self {
            key: Content::of(key),
            types: type_names(types),
        }
    }

    /// Returns the line of the listing. The types come first, since a key may have spaces.
    pub(crate) fn line(&self) -> String {
        let key = self.key.as_key();
        match self.types.is_empty() {
            true => key + "\n",
            false => format!("{:7}  {key}\n", self.types.join(",")),
        }
    }
}

fn type_names(types: &[DataType]) -> Vec<&'static str> {
    types.iter().copied().map(DataType::name).collect()
}

impl Keys {
    pub(crate) fn new(keyspace: &str, keys: Vec<ListedKey>) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            keys,
        }
    }
}

impl View for Keys {
    fn human(&self, _: Ink) -> String {
        self.keys.iter().map(ListedKey::line).collect()
    }
}

/// The result of a put or delete.
#[derive(Debug, Serialize)]
pub(crate) struct Wrote {
    keyspace: String,
    key: Content,
    /// The sort key; `None` if it is no item.
    sort: Option<Content>,
    what: &'static str,
    /// Number of values that it replaced; `None` if the key was not read first.
    replaced: Option<usize>,
    context: String,
    coordinator: String,
    /// `None` unless the keyspace is linearizable.
    version: Option<u64>,
    copies: usize,
    /// Whether too few replicas have answered the read before it.
    degraded: bool,
    /// The other data of the key, which a delete has left.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remains: Vec<&'static str>,
    #[serde(skip)]
    names: NodeNames,
}

impl Wrote {
    pub(crate) fn new(
        what: &'static str,
        keyspace: &str,
        key: &Key,
        replaced: Option<usize>,
        written: &Written,
        names: NodeNames,
    ) -> Self {
        use dynamokv_client::AnswerKind::{Holder, Replica};
        let copies = written
            .answers
            .iter()
            .filter(|answer| matches!(answer.kind, Replica | Holder { .. }));
        Self {
            keyspace: keyspace.to_owned(),
            key: Content::of(key.key.as_bytes()),
            sort: sort(key),
            what,
            replaced,
            context: context(&written.context),
            coordinator: written.coordinator.to_string(),
            version: written.version,
            copies: copies.count(),
            degraded: written.degraded,
            remains: type_names(&written.remains),
            names,
        }
    }
}

fn sort(key: &Key) -> Option<Content> {
    let sort = key.sort.as_ref();
    sort.map(|sort| Content::of(sort.as_bytes()))
}

fn context(context: &Context) -> String {
    to_base64(context.as_bytes())
}

impl View for Wrote {
    fn human(&self, ink: Ink) -> String {
        let copies = counted(self.copies as u64, "copy", "copies");
        let version = self
            .version
            .map(|version| format!(" as version {version}"))
            .unwrap_or_default();
        let mut text = format!(
            "{}{version}, {copies}, coordinated by {}\n",
            self.what,
            self.names.in_text(&self.coordinator)
        );
        if let Some(replaced @ 2..) = self.replaced {
            let line = format!("{replaced} concurrent values replaced");
            text += &(ink.paint(Tone::Warn, &line) + "\n");
        }
        text
    }
}

#[cfg(test)]
fn example_names() -> NodeNames {
    NodeNames::new([(dynamokv::api::NodeId(0x8e01_c6d9_f2a3_5b70), "n2", false)])
}

#[cfg(test)]
impl Shown {
    pub(super) fn example((at, value): (u64, &&[u8])) -> Self {
        Self {
            value: Content::of(value),
            content_type: Some("text/plain".to_owned()),
            time_ms: 1_763_900_000_000 + at,
            clock: format!("8e01c6d9f2a35b70.{at}@1"),
            expires_ms: None,
        }
    }
}

#[cfg(test)]
impl Read {
    /// A key with these values.
    pub(super) fn example(values: &[&[u8]]) -> Self {
        Self {
            keyspace: "default".to_owned(),
            key: Content::of(b"cart"),
            sort: None,
            values: (1..).zip(values).map(Shown::example).collect(),
            siblings: values.len().try_into().unwrap_or(u32::MAX),
            context: to_base64(b"opaque"),
            more: false,
            degraded: false,
            coordinator: "8e01c6d9f2a35b70".to_owned(),
            version: None,
            names: example_names(),
        }
    }
}

#[cfg(test)]
impl Wrote {
    /// A write that replaced two values.
    pub(super) fn example() -> Self {
        Self {
            keyspace: "default".to_owned(),
            key: Content::of(b"cart"),
            sort: None,
            what: "written",
            replaced: Some(2),
            context: to_base64(b"opaque"),
            coordinator: "8e01c6d9f2a35b70".to_owned(),
            version: None,
            names: example_names(),
            copies: 2,
            remains: Vec::new(),
            degraded: false,
        }
    }
}
