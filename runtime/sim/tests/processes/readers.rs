//! Tests what happens on a real socket when the service in `probe.rs` closes a connection whose client reads slowly or not at all.
//! `tests/integration/closing.rs` covers the simulator.

use crate::real::{DEADLINE, FLUSH, Scratch, Server};
use crate::trial;
use libtest_mimic::Trial;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const BYTES: usize = 1_500_000;
/// The size of each read. `PAUSE` is the delay between reads.
const READ: usize = 8_000;
const PAUSE: Duration = Duration::from_millis(25);
/// After the close, the server resets the connection if the client accepts no output for the duration of `FLUSH`. Reading everything must
/// take more than twice that long, so that the test shows that a slow but steady reader stays connected.
const _: () = assert!(BYTES / READ * PAUSE.as_millis() as usize > 2 * FLUSH.as_millis() as usize);

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("real::readers::slow".to_owned(), a_slow_reader_receives_everything),
        trial("real::readers::none".to_owned(), a_stalled_reader_is_reset),
    ]
}

/// Returns a connection that the probe has written `BYTES` bytes to and then closed.
fn closed(server: &Server) -> TcpStream {
    let mut control = TcpStream::connect(server.addresses[0]).expect("connect failed");
    control.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
    let data = TcpStream::connect(server.addresses[1]).expect("connect failed");
    control.write_all(b"await open d0\r\n").expect("write failed");
    control.read_exact(&mut [0; 9]).expect("the probe did not report the connection");
    let commands = format!("write d0 {BYTES}\r\nclose d0 flushed\r\nawait open d0\r\n");
    control.write_all(commands.as_bytes()).expect("write failed");
    // Wait for the reply to the last command, so that a SIGTERM from the caller cannot overtake the commands.
    control.read_exact(&mut [0; 9]).expect("the probe did not run the commands");
    data
}

fn a_slow_reader_receives_everything() {
    let scratch = Scratch::new("slow");
    let mut server = Server::start("probe", &[&scratch.0.display().to_string()]);
    let mut data = closed(&server);
    let (mut received, mut buffer) = (0, vec![0; READ]);
    std::thread::scope(|scope| {
        // Shut the server down meanwhile. It must not exit before all output is delivered.
        let ends = scope.spawn(|| server.stop());
        loop {
            match data.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => received += count,
                Err(error) => panic!("after {received} of {BYTES} bytes: {error}"),
            }
            std::thread::sleep(PAUSE);
        }
        assert!(ends.join().expect("the stopping thread panicked"), "the server did not exit successfully");
    });
    assert_eq!(received, BYTES);
}

fn a_stalled_reader_is_reset() {
    let scratch = Scratch::new("none");
    let mut server = Server::start("probe", &[&scratch.0.display().to_string()]);
    let data = closed(&server);
    let until = Instant::now() + DEADLINE;
    while data.take_error().expect("take_error failed").is_none() {
        assert!(Instant::now() < until, "a stalled reader was never disconnected");
        std::thread::sleep(PAUSE);
    }
    assert!(server.stop(), "the server did not exit successfully");
}
