//! Computes the *digest* of a read's response: the hash by which a watch tells whether the result
//! has changed. Contexts and the answers of replicas are left out of it.
//!
//! So is the expiry time of a whole counter, set or map, which each of its writes may move.

use dynamokv_api::{Response, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The visible content of a response, in brief.
#[derive(Default)]
pub(super) struct Content {
    /// The hash of the content. It is the same at each node.
    pub(super) digest: u64,
    /// When the first value or the whole key expires, in milliseconds since the Unix epoch.
    pub(super) expires_ms: Option<u64>,
}

impl Content {
    pub(super) fn of(response: &Response) -> Self {
        let mut content = Self::default();
        match response {
            Response::Values(read) => content.add_values(&read.values, read.more, &read.context),
            Response::Items(page) => {
                for item in &page.items {
                    content.add(&item.sort);
                    content.add_values(&item.values, item.more, &item.context);
                }
                content.add_end(page.next.is_some());
            }
            Response::Elements(page) => {
                content.expires_ms = page.expires_ms;
                for element in &page.elements {
                    content.add(&element.name);
                    content.add_optional(element.bytes.as_ref());
                    content.add_optional(element.number.map(i64::to_le_bytes));
                    content.add_expiry(element.expires_ms);
                }
                content.add_end(page.next.is_some());
            }
            _ => {}
        }
        content
    }

    /// Adds the values of a key. The `clock` of a value names its write, so the bytes need no hash.
    fn add_values(&mut self, values: &[Value], has_more: bool, context: &[u8]) {
        for value in values {
            self.add(&value.clock);
            self.add(value.time.0.to_le_bytes());
            self.add_expiry(value.expires_ms);
        }
        // If the response leaves siblings out, the context stands for them.
        self.add_optional(has_more.then_some(context));
    }

    /// Adds whether a page has a successor; the cursor itself differs between replicas. A last page
    /// adds nothing, so that it has the same digest in earlier releases.
    fn add_end(&mut self, has_next: bool) {
        if has_next {
            self.add("next");
        }
    }

    fn add_expiry(&mut self, expires_ms: Option<u64>) {
        self.add_optional(expires_ms.map(u64::to_le_bytes));
        self.expires_ms = self.expires_ms.into_iter().chain(expires_ms).min();
    }

    fn add_optional(&mut self, part: Option<impl AsRef<[u8]>>) {
        self.add([u8::from(part.is_some())]);
        if let Some(part) = part {
            self.add(part);
        }
    }

    fn add(&mut self, part: impl AsRef<[u8]>) {
        self.digest = xxh3_64_with_seed(part.as_ref(), self.digest);
    }
}
