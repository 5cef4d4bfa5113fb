//! Deserializes a JSON list with a limit on its length, so that a long one cannot fill the memory.

use std::fmt;

use dynamokv_api::{Failure, Reason};
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// A list of at most `MAX` entries. Further ones are only counted, since each takes far more memory
/// than its JSON.
pub(crate) struct Listed<T, const MAX: usize> {
    first: Vec<T>,
    count: usize,
}

impl<T, const MAX: usize> Listed<T, MAX> {
    /// Returns the entries, or a failure that names their `field` and the `whole` that has it.
    pub(crate) fn within_limit(self, field: &str, whole: &str) -> Result<Vec<T>, Failure> {
        let Self { first, count } = self;
        if count > MAX {
            let message = format!("{field}: {count} in one {whole}; the limit is {MAX}");
            return Err(Failure::beyond(Reason::Count, MAX as u64, message));
        }
        Ok(first)
    }
}

impl<T, const MAX: usize> Default for Listed<T, MAX> {
    fn default() -> Self {
        Self {
            first: Vec::new(),
            count: 0,
        }
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for Listed<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Listed<T, MAX> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while self.count < MAX {
            let Some(entry) = list.next_element()? else {
                return Ok(self);
            };
            self.first.push(entry);
            self.count += 1;
        }

        while list.next_element::<IgnoredAny>()?.is_some() {
            self.count += 1;
        }
        Ok(self)
    }
}
