//! What can go wrong.

use std::fmt;
use std::ops::Range;

use crate::proof::ProofError;
use crate::{Appended, Partition};

/// The result of this crate's operations.
pub type Result<T> = std::result::Result<T, Error>;

/// Why an operation failed. Referrals, cuts and absent leaders are retried before any of these is returned.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The broker answered `NO` or `BAD`.
    Refused {
        /// The reason, for programs.
        code: Code,
        /// The broker's sentence, for people.
        message: String,
    },
    /// The broker refused the login, or could not prove that it knows the password.
    Authentication(String),
    /// The TLS handshake failed, or the certificates could not be loaded.
    Tls(String),
    /// The connection failed during a command that is not safe to repeat. It may or may not have taken effect.
    Disconnected(String),
    /// No attempt succeeded within the [timeout](crate::Config::timeout).
    Timeout(String),
    /// The broker broke the protocol.
    Protocol(String),
    /// A hash from the broker is not that of the record that was sent or received.
    HashMismatch {
        /// The record's offset.
        offset: u64,
    },
    /// A receipt, a head or a consistency proof does not hold.
    Proof(ProofError),
    /// An append has failed with this error after an attempt whose outcome is unknown, such as one that was cut off or
    /// referred to another broker. Its records are stored once, or not at all.
    MaybeStored(Box<Error>),
    /// The records are stored, but the receipt that was asked for is missing.
    Unproven {
        /// Where the records are.
        appended: Box<Appended>,
        /// Why there is no receipt.
        reason: String,
    },
    /// Records were deleted before a reader took them. The reader goes on after them.
    Deleted {
        /// Where they were.
        partition: Partition,
        /// Their offsets.
        offsets: Range<u64>,
    },
    /// The caller passed something that cannot be sent.
    InvalidInput(String),
    /// The client has been closed.
    Closed,
}

/// The code of a refusal.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Code {
    /// Another broker, at this `host:port`, serves the command. The client follows it by itself.
    Referral(String),
    /// No leader, too few replicas, or a time-out in the broker.
    Unavailable,
    /// No such topic or partition.
    Nonexistent,
    /// The topic exists already.
    AlreadyExists,
    /// The listener needs a login.
    Login,
    /// An ACL or the tenant forbids it.
    NoPerm,
    /// The log does not end at the position of a conditional append.
    Conflict {
        /// The offset at which it does end.
        end: u64,
    },
    /// The log is not the one that the position belongs to.
    Diverged,
    /// The broker does not know the producer, or expected another number.
    Sequence,
    /// The member has lost the partition.
    Fenced,
    /// The member does not hold the record, or its lock has expired.
    NotHeld,
    /// The records are larger than the topic allows.
    TooBig,
    /// A limit of the protocol or of the tenant.
    Limit,
    /// The topic or the group does not accept this.
    Invalid,
    /// Anything else, such as a proof of what was erased.
    Cannot,
    /// The broker did not understand the command.
    Bad,
    /// A code that this version does not know.
    Other(String),
}

impl Code {
    const PLAIN: [Code; 13] = [
        Code::Unavailable,
        Code::Nonexistent,
        Code::AlreadyExists,
        Code::Login,
        Code::NoPerm,
        Code::Diverged,
        Code::Sequence,
        Code::Fenced,
        Code::NotHeld,
        Code::TooBig,
        Code::Limit,
        Code::Invalid,
        Code::Cannot,
    ];

    /// Returns the code without arguments that has this name.
    pub(crate) fn named(name: &str) -> Code {
        let known = Code::PLAIN.into_iter().find(|code| code.name() == name);
        known.unwrap_or_else(|| Code::Other(name.into()))
    }

    /// Returns the code as the protocol spells it.
    pub fn name(&self) -> &str {
        match self {
            Code::Referral(_) => "REFERRAL",
            Code::Unavailable => "UNAVAILABLE",
            Code::Nonexistent => "NONEXISTENT",
            Code::AlreadyExists => "ALREADYEXISTS",
            Code::Login => "LOGIN",
            Code::NoPerm => "NOPERM",
            Code::Conflict { .. } => "CONFLICT",
            Code::Diverged => "DIVERGED",
            Code::Sequence => "SEQUENCE",
            Code::Fenced => "FENCED",
            Code::NotHeld => "NOTHELD",
            Code::TooBig => "TOOBIG",
            Code::Limit => "LIMIT",
            Code::Invalid => "INVALID",
            Code::Cannot => "CANNOT",
            Code::Bad => "BAD",
            Code::Other(name) => name,
        }
    }
}

impl Error {
    /// Returns the broker's code, if this is a refusal, or [`Error::MaybeStored`] because of one.
    pub fn code(&self) -> Option<&Code> {
        match self {
            Error::Refused { code, .. } => Some(code),
            Error::MaybeStored(cause) => cause.code(),
            _ => None,
        }
    }

    pub(crate) fn refused(code: Code, message: impl Into<String>) -> Error {
        Error::Refused { code, message: message.into() }
    }

    pub(crate) fn protocol(message: impl Into<String>) -> Error {
        Error::Protocol(message.into())
    }

    /// Returns whether another attempt, perhaps at another broker, may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Error::Disconnected(_)) || matches!(self.code(), Some(Code::Referral(_) | Code::Unavailable))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Refused { code, message } => write!(f, "{message} ({})", code.name()),
            Error::Authentication(why) => write!(f, "the login failed: {why}"),
            Error::Tls(why) => write!(f, "TLS failed: {why}"),
            Error::Disconnected(why) => write!(f, "the connection failed: {why}"),
            Error::Timeout(why) => write!(f, "timed out: {why}"),
            Error::Protocol(why) => write!(f, "the broker broke the native protocol: {why}"),
            Error::HashMismatch { offset } => write!(f, "the broker's hash at offset {offset} is not the record's"),
            Error::Proof(error) => error.fmt(f),
            Error::MaybeStored(cause) => write!(f, "the records may or may not be stored: {cause}"),
            Error::Unproven { reason, .. } => write!(f, "the records are stored, but have no receipt: {reason}"),
            Error::Deleted { partition, offsets } => write!(
                f,
                "the offsets {} to {} of {partition} were deleted before they were read. \
                 To avoid this, raise the topic's retention or read sooner",
                offsets.start,
                offsets.end.saturating_sub(1)
            ),
            Error::InvalidInput(why) => f.write_str(why),
            Error::Closed => f.write_str("the client is closed"),
        }
    }
}

impl std::error::Error for Error {}

impl From<ProofError> for Error {
    fn from(error: ProofError) -> Error {
        Error::Proof(error)
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        Error::Disconnected(error.to_string())
    }
}
