//! Addresses for servers that run in another process.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};

/// Returns an address that no other test uses. Its IP address is unique to this process, and its port is outside the range that the kernel
/// assigns automatically.
pub(crate) fn own_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(4400);
    let [.., high, low] = std::process::id().to_be_bytes();
    ([127, 78, high, low], NEXT_PORT.fetch_add(1, Ordering::Relaxed)).into()
}
