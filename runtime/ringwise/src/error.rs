//! The error and result types for `main`.

use std::fmt;

/// The return type of `main`. The `?` operator converts any error into an [`Error`].
pub type Result<T = ()> = std::result::Result<T, Error>;

/// A fatal error with a human-readable message.
pub struct Error(String);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Prints the plain message, because Rust uses `Debug` to print an error that `main` returns.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

// `Error` cannot implement `std::error::Error`, because this impl would then conflict with `From<T> for T`.
impl<E: std::error::Error> From<E> for Error {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}
