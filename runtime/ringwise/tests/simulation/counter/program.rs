//! Issues unique numbers. A registry stores the last number, and grants a lease to one worker at a time, which then counts on from there.
//!
//! The registry answers an empty line with `TOKEN LAST`, which is a new lease. It answers `TOKEN NUMBER` with `ok` once it has stored the
//! number. A worker answers a connection with a number. Both close the connection to refuse.

use crate::bugs::Bug;
use crate::{numbers, read_line, try_ask};
use ringwise::fs::{self, File};
use ringwise::net::TcpListener;
use ringwise::time::{Duration, Instant, timeout};
use std::io;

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
    let file = File::options().write(true).create(true).open("lease").await?;
    fs::sync_dir(".").await?;
    let stored = fs::read("lease").await?;
    let [token, last_number] =
        [0, 1].map(|index| stored.as_chunks().0.get(index).map_or(0, |word| i64::from_le_bytes(*word)));
    let mut lease = Lease { token, last_number, ..Lease::expired() };
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    loop {
        let (mut worker, _) = listener.accept().await?;
        let Ok(Ok(request)) = timeout(LEASE, read_line(&mut worker)).await else { continue };
        let Some(reply) = decide(&numbers(&request), &mut lease) else { continue };
        file.write_all_at([lease.token, lease.last_number].map(i64::to_le_bytes).as_flattened(), 0).await?;
        file.sync_data().await?;
        let _ = worker.write_all(reply.as_bytes()).await;
    }
}

fn decide(request: &[i64], lease: &mut Lease) -> Option<String> {
    match *request {
        [] if !lease.is_valid() => {
            *lease = Lease { token: lease.token + 1, until: Instant::now() + LEASE, ..*lease };
            Some(format!("{} {}\n", lease.token, lease.last_number))
        }
        // The worker has checked its lease, but may have been paused since then.
        [token, number] if token == lease.token || Bug::TrustedLease.is_planted() => {
            lease.last_number = lease.last_number.max(number);
            Some("ok\n".into())
        }
        _ => None,
    }
}

pub(super) async fn worker() -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    let mut lease = Lease::expired();
    loop {
        let (mut client, _) = listener.accept().await?;
        if let Some(number) = next_number(&mut lease).await {
            let _ = client.write_all(format!("{number}\n").as_bytes()).await;
        }
    }
}

async fn next_number(lease: &mut Lease) -> Option<i64> {
    if !lease.is_valid() {
        let until = Instant::now() + LEASE;
        let granted = numbers(&try_ask("registry", "\n").await?);
        let is_cached = lease.token > 0 && Bug::StaleCache.is_planted();
        *lease = Lease {
            token: granted[0],
            until,
            last_number: if is_cached { lease.last_number } else { granted[1] },
        };
    }
    lease.last_number += 1;
    try_ask("registry", format!("{} {}\n", lease.token, lease.last_number)).await?;
    Some(lease.last_number)
}
