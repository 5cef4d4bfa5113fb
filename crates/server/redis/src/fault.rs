//! The error type of the Redis front end: why a command has no result, and the error reply that its
//! client gets. The first word of that reply tells whether the command may have taken effect.

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_redis_core::Reply;

#[derive(Debug)]
pub(crate) enum Fault {
    /// An error that is worded already.
    Reply(Reply),
    /// A failure of the store.
    Store(Box<Failure>),
}

impl From<Reply> for Fault {
    fn from(reply: Reply) -> Self {
        Self::Reply(reply)
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self::Store(Box::new(failure))
    }
}

impl From<dynamokv_serve::Error> for Fault {
    fn from(error: dynamokv_serve::Error) -> Self {
        Failure::from(error).into()
    }
}

impl Fault {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Reply::error(text).into()
    }

    /// Creates the error of a command that had no effect, and may be sent again.
    pub(crate) fn not_applied(cause: impl Into<String>) -> Self {
        Failure::new(ErrorKind::NotApplied, Reason::Other, cause).into()
    }

    pub(crate) fn syntax() -> Self {
        Self::new("ERR syntax error")
    }

    pub(crate) fn kind(&self) -> Option<ErrorKind> {
        match self {
            Self::Store(failure) => Some(failure.kind),
            Self::Reply(_) => None,
        }
    }

    pub(crate) fn reason(&self) -> Option<Reason> {
        match self {
            Self::Store(failure) => Some(failure.reason),
            Self::Reply(_) => None,
        }
    }

    /// Returns whether the command may still take effect.
    pub(crate) fn is_unknown(&self) -> bool {
        self.kind() == Some(ErrorKind::Unknown)
    }

    /// Returns whether the command has taken effect in part.
    pub(crate) fn is_partial(&self) -> bool {
        matches!(self, Self::Reply(Reply::Error(text)) if text.starts_with(b"PARTIAL"))
    }

    /// Returns whether some of the commands that were refused together may succeed alone.
    pub(crate) fn may_spare_some(&self) -> bool {
        match self.kind() {
            Some(ErrorKind::Invalid | ErrorKind::Precondition) => true,
            Some(ErrorKind::Overloaded) => self.reason() == Some(Reason::RateQuota),
            _ => false,
        }
    }

    /// Returns the error of a command that has taken effect in part, as `done` says.
    pub(crate) fn after(self, done: &str) -> Self {
        match self.reply() {
            Reply::Error(cause) if !self.is_unknown() => Self::new(format!(
                "PARTIAL {done}: {}",
                String::from_utf8_lossy(&cause)
            )),
            _ => self,
        }
    }

    pub(crate) fn reply(&self) -> Reply {
        let failure = match self {
            Self::Reply(reply) => return reply.clone(),
            Self::Store(failure) => failure,
        };
        let code = match (failure.kind, failure.reason) {
            (ErrorKind::Unknown, _) => "UNKNOWN the command may have been applied:",
            (_, Reason::Unauthenticated) => "NOAUTH Authentication required:",
            (ErrorKind::Denied, _) => "NOPERM",
            (_, Reason::KeysQuota | Reason::BytesQuota) => "OOM",
            (_, Reason::DiskFull | Reason::MemoryFull) => "OOM",
            (ErrorKind::NotApplied | ErrorKind::Overloaded, _) => "NOTAPPLIED",
            // Clients such as phpredis turn `ERR` into a result, which hides the refusal.
            (_, Reason::KeyspaceKind) => "SIBLINGS",
            _ => "ERR",
        };
        // The code says this already, so the message need not.
        let said = [
            "not applied: ",
            "unknown: ",
            "an earlier attempt may be applied; ",
        ]
        .into_iter();
        let cause = said.fold(failure.message.as_str(), str::trim_start_matches);
        Reply::error(format!("{code} {cause}"))
    }
}
