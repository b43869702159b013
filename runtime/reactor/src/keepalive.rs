//! TCP keep-alive, for listeners and for the streams of tasks.

use socket2::{Socket, TcpKeepalive};
use std::io;
use std::time::Duration;

/// The number of unanswered keep-alive probes after which a client is disconnected.
const PROBES: u32 = 3;
/// The longest idle time that the kernel accepts before the first probe (Linux, net/tcp.h, MAX_TCP_KEEPIDLE).
const SILENCE_MAX: Duration = Duration::from_secs(32_767);

/// Enables keep-alive, which accepted sockets inherit. After `silence` without traffic, the kernel sends three probes
/// over another period of that length. As in Redis, a vanished client is thus detected after twice `silence`.
pub(crate) fn set_keepalive(socket: &Socket, silence: Duration) -> io::Result<()> {
    if silence.is_zero() {
        return socket.set_keepalive(false);
    }
    let time = silence.clamp(Duration::from_secs(1), SILENCE_MAX);
    let interval = (time / PROBES).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(time).with_interval(interval).with_retries(PROBES);
    socket.set_tcp_keepalive(&keepalive)
}
