//! The names of keyspaces as they are stored in keys. A keyspace that is emptied continues in a new
//! *incarnation*, whose number becomes part of the stored name.

use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use crate::Result;
use crate::name::{self, NameKind};

/// The keyspace of requests that name none.
pub const DEFAULT_KEYSPACE: &str = "default";

/// A keyspace, whose name has 1 to 64 bytes of `[a-z0-9_-]`. Cheap to clone.
///
/// A keyspace that is emptied continues in its next **incarnation**. A key has the same token in
/// all of them, and so the same owners, but a record of its own in each.
///
/// Shorter names sort first, as in stored keys.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Keyspace {
    /// `None` for [`DEFAULT_KEYSPACE`]: most keys are in it, and their names need no memory.
    stored: Option<Arc<str>>,
}

impl Keyspace {
    /// Creates the first incarnation of the keyspace with this name.
    ///
    /// # Errors
    /// [`Error::InvalidName`](crate::Error::InvalidName) if the name is empty, too long, or has
    /// other characters.
    pub fn new(name: &str) -> Result<Self> {
        if name == DEFAULT_KEYSPACE {
            return Ok(Self { stored: None });
        }

        // Requests in a row mostly have one keyspace, which is then checked and allocated once.
        thread_local!(static LAST: Cell<Option<Arc<str>>> = const { Cell::new(None) });
        let mut stored = LAST.try_with(Cell::take).unwrap_or_default();
        if stored.as_deref() != Some(name) {
            name::check(NameKind::Keyspace, name)?;
            stored = Some(name.into());
        }

        // This fails only while the thread ends.
        let _ = LAST.try_with(|last| last.set(stored.clone()));
        Ok(Self { stored })
    }

    /// Returns the keyspace with this [stored name](Self::stored_name).
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn from_stored_name(stored: &str) -> Result<Self> {
        let Some((name, _)) = split(stored) else {
            return Self::new(stored);
        };
        name::check(NameKind::Keyspace, name)?;
        let stored = Some(stored.into());
        Ok(Self { stored })
    }

    /// Returns this keyspace in another incarnation.
    #[must_use]
    pub fn in_incarnation(&self, incarnation: u64) -> Self {
        let stored = match (self.as_str(), incarnation) {
            _ if incarnation == self.incarnation() => return self.clone(),
            (DEFAULT_KEYSPACE, 0) => None,
            (name, 0) => Some(name.into()),
            (name, _) => Some(format!("{name}({incarnation})").into()),
        };
        Self { stored }
    }

    /// The name.
    #[must_use]
    #[inline]
    pub fn as_str(&self) -> &str {
        match self.stored.as_deref() {
            None => DEFAULT_KEYSPACE,
            Some(stored) => split(stored).map_or(stored, |(name, _)| name),
        }
    }

    /// The number of the incarnation; the first one has 0.
    #[must_use]
    #[inline]
    pub fn incarnation(&self) -> u64 {
        let split = self.stored.as_deref().and_then(split);
        split.map_or(0, |(_, incarnation)| incarnation)
    }

    /// The name on disk and between nodes: `carts` in the first incarnation, then `carts(1)` and so
    /// on. Releases without incarnations refuse the latter.
    #[must_use]
    #[inline]
    pub fn stored_name(&self) -> &str {
        self.stored.as_deref().unwrap_or(DEFAULT_KEYSPACE)
    }
}

/// Returns the name and the number of a later incarnation. Each number has one form.
#[inline]
fn split(stored: &str) -> Option<(&str, u64)> {
    let rest = stored.strip_suffix(')')?;
    let at = rest.bytes().rposition(|byte| byte == b'(')?;
    let name = rest.get(..at)?;
    let digits = rest.get(at + 1..)?;
    let incarnation = digits.parse().ok()?;
    (!digits.starts_with(['0', '+'])).then_some((name, incarnation))
}

impl PartialOrd for Keyspace {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Keyspace {
    fn cmp(&self, other: &Self) -> Ordering {
        let ours = self.stored_name();
        let theirs = other.stored_name();
        (ours.len(), ours).cmp(&(theirs.len(), theirs))
    }
}

impl fmt::Display for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyspace({})", self.stored_name())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_incarnation_keeps_the_name_and_has_one_stored_name(
            name in "default|[a-z0-9_-]{1,64}",
            number in prop_oneof![0_u64..3, any::<u64>()],
        ) {
            let first = Keyspace::new(&name).unwrap();
            let later = first.in_incarnation(number);
            prop_assert_eq!((later.as_str(), later.incarnation()), (name.as_str(), number));
            prop_assert_eq!(&later.in_incarnation(0), &first);
            prop_assert_eq!(&Keyspace::from_stored_name(later.stored_name()).unwrap(), &later);
            prop_assert_eq!(Keyspace::new(later.stored_name()).is_ok(), number == 0);
        }
    }

    #[test]
    fn other_forms_of_a_number_are_refused() {
        for wrong in [
            "a(0)", "a(01)", "a(+1)", "a()", "(1)", "a(1)(2)", "A(1)", "a(1",
        ] {
            assert!(Keyspace::from_stored_name(wrong).is_err(), "{wrong}");
        }
    }
}
