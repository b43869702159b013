//! Tests of `Context::write_file`.

use super::{Config, MIB, NODE, SECOND, Sim, TLS_LISTENER, events, run, setup, stalled};
use machine::{DisconnectReason, Seed, TlsSession};
use sim::{Faults, Setup, for_seeds};
use std::fs::{self, File};
use std::sync::Arc;

/// Returns an unlinked file and its random content.
fn random_file(name: &str) -> (Arc<File>, Vec<u8>) {
    let path = format!("{}/{name}-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let mut content = vec![0; MIB];
    Seed::new(1).stream("content").fill(&mut content);
    fs::write(&path, &content).unwrap();
    let file = File::options().read(true).write(true).open(&path).unwrap();
    fs::remove_file(path).unwrap();
    (Arc::new(file), content)
}

#[test]
fn ranges_arrive_in_order_with_other_output_and_take_no_memory() {
    let (file, content) = random_file("ranges");
    for_seeds(5, |seed| {
        let config = Config { budget: None, file: Some(file.clone()) };
        let mut sim = Sim::new(seed, Setup::new(config).faults(Faults::rough()));
        let client = stalled(&mut sim, "charge,write 1,file-from 5,write 2,file-from 999999,close");
        sim.run_until(|sim| sim.buffered_bytes(NODE) == 2);
        sim.unstall(client);
        sim.run_until(|sim| sim.is_closed(client));
        assert!(sim.received(client) == [b"x", &content[5..], b"xx", &content[999_999..]].concat());
    });
}

#[test]
fn a_file_that_shrinks_during_the_send_resets_the_connection() {
    let (file, content) = random_file("shrinks");
    let mut sim = Sim::new(1, Setup::new(Config { budget: None, file: Some(file.clone()) }));
    let client = stalled(&mut sim, "file-from 0");
    file.set_len(500_000).unwrap();
    sim.unstall(client);
    sim.run_for(SECOND);
    assert_eq!(sim.disconnected(client), Some(DisconnectReason::Reset));
    assert!(content[..500_000].starts_with(sim.received(client)));
    assert_eq!(events(&sim), ["Broken"]);
}

#[test]
fn only_plain_connections_send_files() {
    let mut sim = Sim::new(1, setup());
    let clients = [sim.client(), sim.connect_tls(NODE, TLS_LISTENER, TlsSession::default())];
    assert_eq!(clients.map(|client| run(&mut sim, client, "files?")), ["true", "false"]);
}
