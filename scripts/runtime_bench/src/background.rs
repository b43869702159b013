//! A server whose requests compete with busy background tasks.
//!
//! A request is one byte: the microseconds for which the server computes. The reply repeats it, and adds the microseconds for which the
//! background has computed so far, as eight little-endian bytes.

use futures_lite::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use std::time::{Duration, Instant};
use std::{cell::Cell, io, rc::Rc};

const TASKS: usize = 20;
/// A background task offers to yield after this time.
const STEP_MICROS: u8 = 100;

/// The background tasks run only while a client is connected, so that they do not disturb the turns of other servers.
#[derive(Default)]
pub struct Background {
    clients: Cell<usize>,
    tasks: Cell<usize>,
    micros: Cell<u64>,
}

impl Background {
    /// Counts a new client, and returns the background tasks that the caller must spawn.
    pub fn admit<Y: AsyncFn() + Copy>(self: &Rc<Self>, pause: Y) -> Vec<impl Future<Output = ()> + use<Y>> {
        self.clients.update(|count| count + 1);
        (self.tasks.replace(TASKS)..TASKS).map(|_| self.clone().run(pause)).collect()
    }

    async fn run(self: Rc<Self>, pause: impl AsyncFn()) {
        while self.clients.get() > 0 {
            compute(STEP_MICROS);
            self.micros.update(|micros| micros + u64::from(STEP_MICROS));
            pause().await;
        }
        self.tasks.update(|count| count - 1);
    }

    /// Serves a client that has been [admitted](Self::admit).
    pub async fn serve(self: Rc<Self>, mut client: impl AsyncRead + AsyncWrite + Unpin) {
        while self.answer(&mut client).await.is_ok() {}
        self.clients.update(|count| count - 1);
    }

    async fn answer(&self, client: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
        let mut reply = [0; 9];
        client.read_exact(&mut reply[..1]).await?;
        compute(reply[0]);
        reply[1..].copy_from_slice(&self.micros.get().to_le_bytes());
        client.write_all(&reply).await
    }
}

fn compute(micros: u8) {
    let end = Instant::now() + Duration::from_micros(micros.into());
    while Instant::now() < end {}
}
