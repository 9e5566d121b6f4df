use std::fmt;

/// What kind of error occurred. Programs should decide by the kind, never by the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Another reason, which the text explains.
    Failed,
    /// An argument, a setting or a message is wrong. Nothing was done.
    Invalid,
    /// This node is not primary, or not of this epoch. Nothing was done.
    NotPrimary,
    /// This node is primary but may not act as such at the moment.
    LeaseExpired,
    /// Too few voters answer. Nothing was done.
    NoQuorum,
    /// No Raft leader answers. Nothing was done.
    NotLeader,
    /// The request may have been carried out, or may be later. Read before you repeat it.
    OutcomeUnknown,
    /// The replicated state does not allow it. Nothing was done.
    Refused,
    /// The key has another revision than expected. Nothing was done.
    WrongRevision,
    /// A read or a switchover did not finish in time.
    Timeout,
    /// The node is closed, or has failed.
    Closed,
    /// The database is starting; see [`Error::starting`].
    Starting,
}

/// An error of this crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

impl Error {
    /// Returns an error of the given kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Error { kind, message: message.into() }
    }

    /// Returns the error with which [`Database::position`](crate::Database::position) and
    /// [`Database::promote`](crate::Database::promote) report a database that is starting, for
    /// example during crash recovery. It is asked again soon and does not count as failed.
    pub fn starting(message: impl Into<String>) -> Self {
        Error::new(ErrorKind::Starting, message)
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Error::new(ErrorKind::Invalid, message)
    }

    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
