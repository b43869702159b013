//! The error and result types for `main`.

use std::fmt;

/// The return type of `main`. The `?` operator converts any error or string into an [`Error`].
pub type Result<T = ()> = std::result::Result<T, Error>;

/// A fatal error with a human-readable message. When another error is converted to this type, the message includes that error's chain of
/// sources.
///
/// ```
/// fn port(argument: Option<&str>) -> ringwise::Result<u16> {
///     match argument.ok_or("the port is missing")?.parse()? {
///         port @ ..1024 => Err(format!("port {port} is reserved").into()),
///         port => Ok(port),
///     }
/// }
/// assert_eq!(port(None).unwrap_err().to_string(), "the port is missing");
/// ```
pub struct Error(String);

/// The maximum number of sources in a message. The limit prevents an endless loop if the sources form a cycle.
const SOURCES_MAX: usize = 32;

impl Error {
    /// Converts a boxed error that is `Send` and `Sync`, as in `.map_err(Error::from_boxed)?`. The `?` operator alone
    /// accepts only a plain `Box<dyn Error>`.
    #[must_use]
    pub fn from_boxed(error: Box<dyn std::error::Error + Send + Sync + '_>) -> Self {
        Self::from(error as Box<dyn std::error::Error>)
    }
}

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
impl<'a, E: Into<Box<dyn std::error::Error + 'a>>> From<E> for Error {
    fn from(error: E) -> Self {
        let error = error.into();
        let mut message = error.to_string();
        for source in std::iter::successors(error.source(), |source| source.source()).take(SOURCES_MAX) {
            let source = source.to_string();
            // Many errors already end their own message with their source's message. Do not append it a second time.
            if !message.ends_with(&source) {
                message = format!("{message}: {source}");
            }
        }
        Self(message)
    }
}
