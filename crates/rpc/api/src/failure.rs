//! The error of a client's request, in the same form for every protocol. All that a caller may act
//! on is a field, so that no caller needs to parse the message. The *kind* says what is known of
//! the effect, and the *reason* names the cause.

use std::fmt;

use dynamokv_quorum::{Answer, Error, ErrorKind};

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// What is known of the effect, and what the caller can do.
    pub kind: ErrorKind,
    /// The cause.
    pub reason: Reason,
    /// The cause and the remedy, for people.
    pub message: String,
    /// The limit that was exceeded, in the unit that the [`Reason`] states.
    pub limit: Option<u64>,
    /// With [`Reason::VersionDiffers`]: the version of the key; 0 if it does not exist.
    /// Also 0 with [`Reason::NotFound`] for a linearizable key.
    pub present_version: Option<u64>,
    /// With [`Reason::OutOfBounds`] for an increment: the number that it found.
    pub present_number: Option<i64>,
    /// The answers of the replicas, if they are the cause.
    pub answers: Vec<Answer>,
    /// The clock of the cluster, if the [deadline](crate::Attempt::deadline_ms) of a write had
    /// passed. A sender that still waits sends the write again, with a deadline by this clock.
    pub clock_ms: Option<u64>,
}

macro_rules! reasons {
    ($($(#[$doc:meta])* $reason:ident $name:literal)*) => {
        /// The cause of a [`Failure`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Reason {
            $($(#[$doc])* $reason,)*
        }

        impl Reason {
            /// All reasons.
            pub const ALL: &[Self] = &[$(Self::$reason),*];

            /// The name in gRPC and HTTP.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$reason => $name,)*
                }
            }
        }
    };
}

reasons! {
    /// Only kind and message tell more: the cause has no name in this release or that of the node.
    Other "other"
    /// The caller does not have the role.
    Denied "denied"
    /// The caller has no valid certificate or token.
    Unauthenticated "unauthenticated"
    /// A field is malformed.
    Malformed "malformed"
    /// A key, value, media type or idempotency key is empty or too long. Limit: bytes.
    Length "length"
    /// A page or a batch has too many entries, or none. Limit: entries.
    Count "count"
    /// A delete has neither a context nor a condition.
    ContextRequired "context_required"
    /// The idempotency key was used for another write.
    IdempotencyKeyReused "idempotency_key_reused"
    /// The node is starting, or is no member of the cluster.
    NotMember "not_member"
    /// The keyspace is being created.
    KeyspacePending "keyspace_pending"
    /// The keyspace was not created, or was dropped.
    KeyspaceUnknown "keyspace_unknown"
    /// The keyspace is being dropped.
    KeyspaceDropped "keyspace_dropped"
    /// The kind of the keyspace does not support the request.
    KeyspaceKind "keyspace_kind"
    /// A cluster setting such as `items` or `expiry` is off.
    FeatureOff "feature_off"
    /// R or W is out of range. Limit: N.
    Quorum "quorum"
    /// The timeout is out of range. Limit: milliseconds.
    Timeout "timeout"
    /// The timeout or the deadline passed before the request began.
    TooLate "too_late"
    /// The ttl is out of range. Limit: milliseconds.
    Ttl "ttl"
    /// The clock of the node differs from those of the others.
    ClockDiffers "clock_differs"
    /// The keyspace gets too many requests. Limit: requests a second.
    RateQuota "rate_quota"
    /// The keyspace has too many keys. Limit: keys.
    KeysQuota "keys_quota"
    /// The keyspace has too many bytes. Limit: bytes.
    BytesQuota "bytes_quota"
    /// Too many requests are in progress. Limit: requests.
    Overloaded "overloaded"
    /// The disk of the node is full.
    DiskFull "disk_full"
    /// The key has too many siblings. Limit: siblings.
    TooManySiblings "too_many_siblings"
    /// The siblings of the key are too large. Limit: bytes.
    SiblingsTooLarge "siblings_too_large"
    /// The key has another version than the condition names.
    VersionDiffers "version_differs"
    /// The write would keep a part of the key's value, but the key has none.
    NotFound "not_found"
    /// The value that is to be incremented is no decimal integer of 64 bits.
    NotANumber "not_a_number"
    /// The result of the increment would be outside its bounds.
    OutOfBounds "out_of_bounds"
    /// The caller has settled the write (asked for its final outcome) before it was applied, so it
    /// never will be.
    Settled "settled"
    /// The key no longer has the answer to the write, so its outcome stays unknown.
    Forgotten "forgotten"
    /// Too few replicas were reachable to begin.
    Unavailable "unavailable"
    /// Too few replicas acknowledged the write.
    Unacknowledged "unacknowledged"
    /// Too few replicas answered the read.
    Unreadable "unreadable"
    /// A replica refused, since it has another view of the cluster.
    Refused "refused"
    /// The node has no memory for more keys.
    MemoryFull "memory_full"
    /// The key has another type than the counter, set or map that the request is for.
    WrongType "wrong_type"
    /// Too many watches wait at the node. Limit: watches.
    TooManyWatches "too_many_watches"
    /// The request names another cluster than that of the node.
    WrongCluster "wrong_cluster"
}

impl Reason {
    /// Returns the reason of this name; [`Other`](Self::Other) if there is none.
    pub fn named(name: &str) -> Self {
        let known = Self::ALL.iter().find(|reason| reason.name() == name);
        known.copied().unwrap_or(Self::Other)
    }
}

impl Failure {
    /// Creates a failure without a limit.
    pub fn new(kind: ErrorKind, reason: Reason, message: impl Into<String>) -> Self {
        Self {
            kind,
            reason,
            message: message.into(),
            limit: None,
            present_version: None,
            present_number: None,
            answers: Vec::new(),
            clock_ms: None,
        }
    }

    /// Creates the failure of a request with a malformed field, which the message names.
    pub fn malformed(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, Reason::Malformed, message)
    }

    /// Creates the failure of a request with a field that is beyond a limit.
    pub fn beyond(reason: Reason, limit: u64, message: impl Into<String>) -> Self {
        Self {
            limit: Some(limit),
            ..Self::new(ErrorKind::Invalid, reason, message)
        }
    }

    /// Returns whether a linearizable key has refused the write. That holds for all its attempts,
    /// also for earlier ones with an unknown outcome.
    pub fn is_final(&self) -> bool {
        use Reason::{NotANumber, OutOfBounds, Settled};
        self.present_version.is_some() || matches!(self.reason, NotANumber | OutOfBounds | Settled)
    }

    /// Returns the failure of a write whose retry has failed like this. That the retry had no
    /// effect says nothing of the earlier attempts, so the outcome is
    /// [unknown](Self::into_unknown). A failure that another retry would not mend stays, or the
    /// caller would never stop.
    #[must_use]
    pub fn of_retry(self) -> Self {
        match self.kind {
            ErrorKind::NotApplied | ErrorKind::Overloaded => self.into_unknown(),
            _ => self,
        }
    }

    /// Returns a failure of any kind as an unknown outcome, since an earlier attempt may be
    /// applied. The reason stays: it tells a client whether to try another node.
    #[must_use]
    pub fn into_unknown(self) -> Self {
        match self.kind {
            ErrorKind::Unknown => self,
            _ => self.unknown_since("an earlier attempt may be applied; this one failed"),
        }
    }

    /// Returns the failure as an unknown outcome, whose message begins with the explanation, once.
    #[doc(hidden)]
    #[must_use]
    pub fn unknown_since(mut self, explanation: &str) -> Self {
        let lead = format!("unknown: {explanation}: ");
        // These words would contradict the new message, or repeat it.
        let cause = self.message.replace("not applied: ", "").replace(&lead, "");
        self.message = lead + &cause;
        self.kind = ErrorKind::Unknown;
        self
    }

    /// Creates the failure of a store whose response does not belong to the request.
    pub fn mismatch() -> Self {
        let message = "the response does not match the request";
        Self::new(ErrorKind::Internal, Reason::Other, message)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<!> for Failure {
    fn from(never: !) -> Self {
        never
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Self {
        let (reason, limit) = cause(error);
        let present_version = match error {
            Error::VersionDiffers { present } => Some(*present),
            Error::NoValue => Some(0),
            _ => None,
        };
        let present_number = match error {
            Error::OutOfBounds { present, .. } => Some(*present),
            _ => None,
        };
        let clock_ms = match error {
            Error::DeadlinePassed { clock_ms } => Some(*clock_ms),
            _ => None,
        };
        let message = match error {
            // Clients know the field by this name.
            Error::Timeout { value, limit } => {
                let value = value.as_millis();
                let limit = limit.as_millis();
                format!("timeout_ms: {value}, but must be 1 to {limit}")
            }
            // The store knows neither the cluster settings nor the other members.
            #[cfg(feature = "storage")]
            Error::Storage(dynamokv_storage::Error::KeyspaceDropped { keyspace, number }) => {
                format!(
                    "keyspace {keyspace} is being dropped (change {number} of the cluster settings): its name is free again once all members have deleted its data"
                )
            }
            _ => error.to_string(),
        };
        Self {
            limit,
            present_version,
            present_number,
            clock_ms,
            answers: error.answers().to_vec(),
            ..Self::new(error.kind(), reason, message)
        }
    }
}

#[cfg(feature = "storage")]
impl From<dynamokv_storage::Error> for Failure {
    fn from(error: dynamokv_storage::Error) -> Self {
        Error::Storage(error).into()
    }
}

/// Returns the reason for an error of the coordinator, and the limit that was exceeded.
fn cause(error: &Error) -> (Reason, Option<u64>) {
    match error {
        Error::Quorum { limit, .. } => (Reason::Quorum, Some(*limit as u64)),
        Error::Timeout { limit, .. } => (Reason::Timeout, limit.as_millis().try_into().ok()),
        Error::TtlTooLong { limit_s } => (Reason::Ttl, limit_s.checked_mul(1_000)),
        Error::Overloaded { limit } => (Reason::Overloaded, Some(*limit as u64)),
        Error::RateLimited { limit } => (Reason::RateQuota, Some(*limit)),
        Error::QuotaReached { quota, limit } => match *quota {
            "keys-max" => (Reason::KeysQuota, Some(*limit)),
            _ => (Reason::BytesQuota, Some(*limit)),
        },
        Error::Reported { reason, limit, .. } => (Reason::named(reason), *limit),
        Error::ContextRequired => (Reason::ContextRequired, None),
        Error::IdempotencyKeyReused => (Reason::IdempotencyKeyReused, None),
        Error::TooLate | Error::DeadlinePassed { .. } => (Reason::TooLate, None),
        Error::Unavailable { .. } | Error::NoMajority { .. } => (Reason::Unavailable, None),
        Error::Unknown { .. } | Error::Interrupted => (Reason::Unacknowledged, None),
        Error::Unreadable { .. } => (Reason::Unreadable, None),
        Error::Refused(_) => (Reason::Refused, None),
        Error::ClockDiffers | Error::ExpiryInDoubt => (Reason::ClockDiffers, None),
        Error::FunctionUnknown => (Reason::FeatureOff, None),
        Error::KeyspaceUnknown => (Reason::KeyspaceUnknown, None),
        Error::NotMember | Error::NoCatalog => (Reason::NotMember, None),
        Error::VersionDiffers { .. } => (Reason::VersionDiffers, None),
        Error::Linearizable { .. } | Error::NeedsLinearizable { .. } => {
            (Reason::KeyspaceKind, None)
        }
        Error::Malformed { .. } => (Reason::Malformed, None),
        Error::NotFound | Error::NoValue => (Reason::NotFound, None),
        Error::NotANumber => (Reason::NotANumber, None),
        Error::OutOfBounds { .. } => (Reason::OutOfBounds, None),
        Error::Settled => (Reason::Settled, None),
        Error::Forgotten => (Reason::Forgotten, None),
        Error::KeyspacePending => (Reason::KeyspacePending, None),
        #[cfg(feature = "storage")]
        Error::Storage(error) => storage_cause(error),
        _ => (Reason::Other, None),
    }
}

#[cfg(feature = "storage")]
fn storage_cause(error: &dynamokv_storage::Error) -> (Reason, Option<u64>) {
    use dynamokv_storage::Error as E;
    match error {
        E::KeyLength { limit, .. }
        | E::SortKeyLength { limit, .. }
        | E::ValueLength { limit, .. }
        | E::ContentTypeLength { limit, .. } => (Reason::Length, Some(*limit as u64)),
        E::TooManySiblings { limit, .. } => (Reason::TooManySiblings, Some(*limit as u64)),
        E::SiblingsTooLarge { limit, .. } => (Reason::SiblingsTooLarge, Some(*limit as u64)),
        E::InvalidName { .. } => (Reason::Malformed, None),
        E::KeyspaceDropped { .. } => (Reason::KeyspaceDropped, None),
        E::DiskFull { .. } => (Reason::DiskFull, None),
        E::MemoryFull { .. } => (Reason::MemoryFull, None),
        _ => (Reason::Other, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_without_effect_is_unknown_and_keeps_its_reason() {
        for error in [Error::TooLate, Error::RateLimited { limit: 1 }] {
            let failure = Failure::from(error);
            let of_retry = failure.clone().of_retry();

            assert_eq!(of_retry.kind, ErrorKind::Unknown);
            assert_eq!(of_retry.reason, failure.reason);
            assert!(!of_retry.message.contains("not applied"), "{of_retry}");
            assert_eq!(of_retry.clone().into_unknown(), of_retry);
        }
    }

    #[test]
    fn a_retry_that_is_refused_for_good_stays_refused() {
        for error in [Error::Settled, Error::ContextRequired] {
            let failure = Failure::from(error);
            assert_eq!(failure.clone().of_retry(), failure);
        }
    }
}
