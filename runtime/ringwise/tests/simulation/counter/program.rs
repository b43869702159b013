//! Issues unique numbers. A registry stores the last number, and grants a lease to one worker at a time, which then counts on from there.
//!
//! The registry answers an empty line with `TOKEN LAST`, which is a new lease. It answers `TOKEN NUMBER` with `ok` once it has stored the
//! number. A worker answers a connection with a number. Both close the connection to refuse.

use crate::bugs::Bug;
use crate::{ask, listen, numbers, read_line};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::time::{Duration, Instant};
use std::cell::Cell;
use std::io;
use std::rc::Rc;

const LEASE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy)]
struct Lease {
    token: i64,
    until: Instant,
    last_number: i64,
}

impl Lease {
    fn expired() -> Self {
        Self { token: 0, until: Instant::now(), last_number: 0 }
    }

    fn is_valid(self) -> bool {
        Instant::now() < self.until
    }
}

pub(super) async fn registry() -> io::Result<()> {
    let lease = Rc::new(Cell::new(Lease::expired()));
    listen(|worker| serve_worker(worker, lease.clone())).await
}

async fn serve_worker(mut worker: TcpStream, current: Rc<Cell<Lease>>) -> io::Result<()> {
    let request = numbers(&read_line(&mut worker).await?);
    let lease = current.get();
    match request[..] {
        [] if !lease.is_valid() => {
            let token = lease.token + 1;
            current.set(Lease { token, until: Instant::now() + LEASE, ..lease });
            worker.write_all(format!("{token} {}\n", lease.last_number).as_bytes()).await
        }
        // The worker has checked its lease, but may have been paused since then.
        [token, last_number] if token == lease.token || Bug::TrustedLease.is_planted() => {
            current.set(Lease { last_number, ..lease });
            worker.write_all(b"ok\n").await
        }
        _ => Ok(()),
    }
}

pub(super) async fn worker() -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    let mut lease = Lease::expired();
    loop {
        let (mut client, _) = listener.accept().await?;
        if let Ok(number) = next_number(&mut lease).await {
            let _ = client.write_all(format!("{number}\n").as_bytes()).await;
        }
    }
}

async fn next_number(lease: &mut Lease) -> io::Result<i64> {
    if !lease.is_valid() {
        let until = Instant::now() + LEASE;
        let granted = numbers(&ask("registry", "\n").await?);
        let is_cached = lease.token > 0 && Bug::StaleCache.is_planted();
        *lease = Lease {
            token: granted[0],
            until,
            last_number: if is_cached { lease.last_number } else { granted[1] },
        };
    }
    lease.last_number += 1;
    ask("registry", format!("{} {}\n", lease.token, lease.last_number)).await?;
    Ok(lease.last_number)
}
