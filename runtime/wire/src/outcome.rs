//! The result type of all protocol readers. It lets every read loop have the same form, and keeps incomplete input
//! distinct from invalid input.

/// A value at the end of a message is worth receiving into its own buffer if it has at least this many bytes. For
/// smaller values, a copy is cheaper than the bookkeeping for a separate receive.
pub const BLOB_MIN: usize = 16 * 1024;

/// The result of reading one message from the start of the unconsumed input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome<T, F> {
    /// A complete message. The caller consumes `used` bytes, at least 1, and reads again.
    Done {
        /// The parsed message.
        value: T,
        /// The length of the message in the input, in bytes.
        used: usize,
    },
    /// The message is incomplete, and nothing was consumed.
    Partial {
        /// The total number of unconsumed bytes needed before another call can make progress. It is greater than the
        /// current length of the input. With fewer bytes, the reader would always return `Partial` again. Waiting for
        /// this many bytes therefore never delays the detection of an error.
        need: usize,
    },
    /// The input is invalid. The caller should report the error to the peer and close the connection.
    Fault(F),
}

impl<T, F> Outcome<T, F> {
    /// Applies a function to the value of a `Done` outcome.
    #[inline]
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Outcome<U, F> {
        match self {
            Outcome::Done { value, used } => Outcome::Done { value: change(value), used },
            Outcome::Partial { need } => Outcome::Partial { need },
            Outcome::Fault(fault) => Outcome::Fault(fault),
        }
    }
}
