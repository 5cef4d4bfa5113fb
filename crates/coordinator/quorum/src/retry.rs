//! The one rule for nodes and clients on whether a failed request may be retried.

use crate::ErrorKind;

/// Whether a request may be retried after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// Nothing was done, and every node would give the same answer. Change the request or the key
    /// first.
    Never,
    /// Nothing was done. Another node may succeed.
    Safe,
    /// The request may have been carried out. Retry a write only with the same idempotency key.
    IfIdempotent,
}

impl ErrorKind {
    /// Returns whether a request with this kind of error may be retried.
    pub fn retry(self) -> Retry {
        match self {
            Self::Invalid | Self::Precondition | Self::Denied => Retry::Never,
            Self::NotApplied | Self::Overloaded => Retry::Safe,
            Self::Unknown | Self::Damaged | Self::Internal => Retry::IfIdempotent,
        }
    }
}

#[cfg(all(test, feature = "storage"))]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use dynamokv_ring::NodeId;
    use dynamokv_storage::{Damage, Error as StorageError, Family, Keyspace, NameKind, ObjectKey};

    use super::*;
    use crate::{Error, Refusal};

    /// The expected rule for each error. A new error must be added here to compile.
    fn meaning(error: &Error) -> Retry {
        match error {
            Error::Quorum { .. }
            | Error::Timeout { .. }
            | Error::ContextRequired
            | Error::IdempotencyKeyReused
            | Error::Linearizable { .. }
            | Error::VersionDiffers { .. }
            | Error::QuotaReached { .. }
            | Error::TtlTooLong { .. }
            | Error::KeyspaceUnknown
            | Error::NotFound
            | Error::NoValue
            | Error::NotANumber
            | Error::OutOfBounds { .. }
            | Error::Settled
            | Error::NeedsLinearizable { .. }
            | Error::Malformed { .. } => Retry::Never,
            Error::TooLate
            | Error::DeadlinePassed { .. }
            | Error::Unavailable { .. }
            | Error::Unreadable { .. }
            | Error::Overloaded { .. }
            | Error::RateLimited { .. }
            | Error::NotMember
            | Error::KeyspacePending
            | Error::NoCatalog
            | Error::FunctionUnknown
            | Error::ExpiryInDoubt
            | Error::NoMajority { .. }
            | Error::ClockDiffers
            | Error::Refused(
                Refusal::StaleRing { .. } | Refusal::NotOwner | Refusal::OtherCluster,
            ) => Retry::Safe,
            Error::Unknown { .. } | Error::Interrupted | Error::Forgotten => Retry::IfIdempotent,
            Error::Storage(error) => meaning_of_storage(error),
            Error::Reported { kind, .. } => kind.retry(),
        }
    }

    fn meaning_of_storage(error: &StorageError) -> Retry {
        use StorageError as E;
        match error {
            E::InvalidName { .. }
            | E::KeyLength { .. }
            | E::SortKeyLength { .. }
            | E::ValueLength { .. }
            | E::ContentTypeLength { .. }
            | E::TooManySiblings { .. }
            | E::ContextTooLarge { .. }
            | E::KeyspaceDropped { .. } => Retry::Never,
            E::DiskFull { .. } | E::MemoryFull { .. } | E::NotWritten { .. } => Retry::Safe,
            _ => Retry::IfIdempotent,
        }
    }

    fn errors() -> Vec<Error> {
        let node = NodeId(1);
        let reason = || "words".into();
        let key = || ObjectKey::new("default", "k").ok();
        let path = || Path::new("/data").into();
        let family = Family::META;
        let mut storage = vec![
            StorageError::UnknownFamily {
                family: family.clone(),
            },
            StorageError::InvalidName {
                kind: NameKind::Keyspace,
                name: reason(),
                limit: 1,
            },
            StorageError::KeyLength { bytes: 2, limit: 1 },
            StorageError::SortKeyLength { bytes: 2, limit: 1 },
            StorageError::ValueLength { bytes: 2, limit: 1 },
            StorageError::ContentTypeLength { bytes: 2, limit: 1 },
            StorageError::DamagedMeta { entry: reason() },
            StorageError::InvalidState { reason: reason() },
            StorageError::EpochsExhausted,
            StorageError::Poisoned { reason: reason() },
            StorageError::Closed,
            StorageError::InUse {
                path: path(),
                reason: reason(),
            },
            StorageError::MissingFamily {
                path: path(),
                family,
            },
            StorageError::DiskFull {
                engine: "disk",
                reason: reason(),
            },
            StorageError::Unsynced { reason: reason() },
            StorageError::Engine {
                engine: "disk",
                reason: reason(),
            },
            StorageError::MemoryFull { reason: reason() },
            StorageError::NotWritten { reason: reason() },
            StorageError::Thread { reason: reason() },
        ];
        let keyspace = Keyspace::new("default").ok();
        storage.extend(keyspace.map(|keyspace| StorageError::KeyspaceDropped {
            keyspace,
            number: 1,
        }));
        storage.extend(key().map(|key| StorageError::TooManySiblings {
            key,
            count: 2,
            limit: 1,
        }));
        storage.extend(key().map(|key| StorageError::ContextTooLarge {
            key,
            entries: 2,
            limit: 1,
        }));
        storage.extend(key().map(|key| StorageError::Damaged {
            key,
            reason: Damage::Checksum,
        }));
        let refusals = [
            Refusal::StaleRing { required: 1 },
            Refusal::NotOwner,
            Refusal::OtherCluster,
        ];
        let needed = 2;
        let answers = Vec::new;
        let mut errors = vec![
            Error::Quorum {
                field: "w",
                value: 4,
                limit: 3,
            },
            Error::Timeout {
                value: Duration::ZERO,
                limit: Duration::MAX,
            },
            Error::ContextRequired,
            Error::IdempotencyKeyReused,
            Error::TooLate,
            Error::Unavailable {
                needed,
                reachable: 1,
                answers: answers(),
            },
            Error::Unknown {
                needed,
                answers: answers(),
            },
            Error::Unreadable {
                needed,
                answers: answers(),
            },
            Error::Overloaded { limit: 1 },
            Error::RateLimited { limit: 1 },
            Error::QuotaReached {
                quota: "keys-max",
                limit: 1,
            },
            Error::TtlTooLong { limit_s: 5 },
            Error::NotMember,
            Error::NoCatalog,
            Error::KeyspaceUnknown,
        ];
        errors.extend(refusals.map(Error::from));
        errors.extend(storage.into_iter().map(Error::from));
        // A forwarded error keeps its kind.
        let relayed = |error: &Error| Error::unnamed(node, error.kind(), error.to_string());
        let passed_on: Vec<Error> = errors.iter().map(relayed).collect();
        errors.extend(passed_on);
        errors
    }

    #[test]
    fn every_error_has_the_expected_retry_rule() {
        let errors = errors();
        for error in &errors {
            assert_eq!(error.kind().retry(), meaning(error), "{error}");
        }
        for retry in [Retry::Never, Retry::Safe, Retry::IfIdempotent] {
            assert!(errors.iter().any(|error| meaning(error) == retry));
        }
    }
}
