//! A deadline for another future.

use super::instant::Instant;
use super::sleep::sleep_until;
use crate::executor::unless;
use std::pin::pin;
use std::time::Duration;
use std::{fmt, io};

/// Awaits a future for at most this long, counted from the call. A future that is ready succeeds even after that time.
///
/// # Errors
/// Drops the future and fails if it has not completed in time.
pub fn timeout<F: IntoFuture>(
    duration: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    timeout_at(Instant::now().saturating_add(duration), future)
}

/// Like [`timeout()`], with a deadline.
pub async fn timeout_at<F: IntoFuture>(deadline: Instant, future: F) -> Result<F::Output, Elapsed> {
    unless(pin!(sleep_until(deadline)), pin!(future.into_future())).await.ok_or(Elapsed)
}

/// A future has not completed in time. The `?` operator converts this error into [`io::ErrorKind::TimedOut`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the deadline has elapsed")
    }
}

impl std::error::Error for Elapsed {}

impl From<Elapsed> for io::Error {
    fn from(_: Elapsed) -> Self {
        io::ErrorKind::TimedOut.into()
    }
}
