//! Owned values that move between the cores of a node without being serialized.

use core::any::Any;
use core::fmt;

/// A boxed value on its way to another core. The sender gives up ownership, so cores still share nothing.
///
/// Use a parcel where a message would have to copy too much, such as a table or a large collection.
pub struct Parcel {
    value: Box<dyn Any + Send>,
    bytes: usize,
}

impl Parcel {
    /// Wraps a value. `bytes` is the amount of memory that the value holds, and counts towards the back-pressure
    /// between cores until the parcel is delivered.
    #[must_use]
    pub fn new<T: Any + Send>(value: T, bytes: usize) -> Self {
        Self { value: Box::new(value), bytes }
    }

    /// The size that was given to [`new`](Self::new).
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the value.
    ///
    /// # Errors
    /// Returns the parcel itself if it holds another type.
    pub fn open<T: Any>(self) -> Result<T, Self> {
        let bytes = self.bytes;
        self.value.downcast().map(|value| *value).map_err(|value| Self { value, bytes })
    }
}

impl fmt::Debug for Parcel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "parcel of {} bytes", self.bytes)
    }
}
