//! End-to-end tests with real cores and sockets: messages between cores, large values, and waking a sleeping core.

use crate::{run_alone, start_server};
use machine::{Address, ConnId, Context, CoreId, Input, Peer, Service};
use reactor::RuntimeConfig;
use rkyv::{Archive, Serialize};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A line-based test service. `hop WORD` passes the word through every core and then echoes it. `blob N` echoes the next N bytes, and
/// `stop` ends the service.
struct Hopper;

#[derive(Archive, Serialize)]
enum Message {
    Hop { home: u16, conn: u64, word: Vec<u8>, cores: u16 },
    Stop,
}

fn pass_on(home: u16, conn: ConnId, word: &[u8], cores: u16, cx: &mut impl Context<Message = Message>) {
    let next = CoreId((cx.core().0 + 1) % cx.shard().cores);
    cx.send_to_core(next, Message::Hop { home, conn: conn.to_bits(), word: word.to_vec(), cores: cores + 1 });
}

impl Service for Hopper {
    type Config = SocketAddr;
    type Message = Message;

    fn start(at: &SocketAddr, cx: &mut impl Context<Message = Message>) -> Self {
        cx.listen(Address::Ip(*at));
        Self
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        while let Some(end) = input.bytes().iter().position(|byte| *byte == b'\n') {
            let line = &input.bytes()[..end];
            if let Some(count) = line.strip_prefix(b"blob ") {
                let count: usize = std::str::from_utf8(count).unwrap().parse().unwrap();
                if input.bytes().len() < end + 1 + count {
                    input.require(end + 1 + count);
                    return;
                }
                input.consume(end + 1);
                let value = input.take(count);
                cx.write_blob(conn, value);
                continue;
            }
            if let Some(word) = line.strip_prefix(b"hop ") {
                pass_on(cx.core().0, conn, word, 0, cx);
            } else if line == b"stop" {
                cx.close(conn);
                cx.send_to_all_cores(Message::Stop);
            }
            input.consume(end + 1);
        }
    }

    fn on_message(&mut self, _: Peer, message: &ArchivedMessage, cx: &mut impl Context<Message = Message>) {
        match message {
            ArchivedMessage::Stop => cx.shutdown_complete(),
            ArchivedMessage::Hop { home, conn, word, cores } => {
                let conn = ConnId::from_bits(conn.to_native());
                if home.to_native() == cx.core().0 {
                    cx.write(conn, format!("{} over {}\n", String::from_utf8_lossy(word), cores).as_bytes());
                } else {
                    pass_on(home.to_native(), conn, word, cores.to_native(), cx);
                }
            }
        }
    }
}

fn line(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    let mut byte = [0];
    while stream.read(&mut byte).unwrap() == 1 && byte[0] != b'\n' {
        bytes.push(byte[0]);
    }
    String::from_utf8(bytes).unwrap()
}

#[test]
fn messages_visit_every_core_and_large_values_are_echoed_intact() {
    let _alone = run_alone();
    let server = Running::start();
    let cores = reactor::allowed_cores().len();

    let mut streams: Vec<_> = (0..8).map(|_| server.connect()).collect();
    for round in 0..3 {
        for stream in &mut streams {
            stream.write_all(b"hop wo").unwrap();
            stream.write_all(b"rd\n").unwrap();
        }
        for stream in &mut streams {
            assert_eq!(line(stream), format!("word over {cores}"));
        }
        // Let the cores fall asleep, so that the next round has to wake them.
        std::thread::sleep(Duration::from_millis(30 * round));
    }

    let value: Vec<u8> = (0..3_000_000u32).map(|number| (number % 251) as u8).collect();
    let mut sender = streams[0].try_clone().unwrap();
    let sent = value.clone();
    let writer = std::thread::spawn(move || {
        sender.write_all(b"blob 3000000\n").unwrap();
        sender.write_all(&sent).unwrap();
        sender.write_all(b"hop after\n").unwrap();
    });
    let mut back = vec![0; value.len()];
    streams[0].read_exact(&mut back).unwrap();
    assert!(back == value);
    assert_eq!(line(&mut streams[0]), format!("after over {cores}"));
    writer.join().unwrap();

    streams[1].write_all(b"stop\n").unwrap();
    assert_eq!(server.thread.join().unwrap(), cores);
}

struct Running {
    at: SocketAddr,
    thread: std::thread::JoinHandle<usize>,
}

impl Running {
    fn start() -> Self {
        let mut config = RuntimeConfig::new("hopper", SocketAddr::from(([127, 0, 0, 1], 0)));
        config.config = config.listen.reserve(config.config).unwrap();
        let at = config.config;
        let thread = start_server(config, |config| reactor::run::<Hopper>(config).unwrap().len());
        Self { at, thread }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.at).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        stream
    }

    fn stop(self) {
        self.connect().write_all(b"stop\n").unwrap();
        self.thread.join().unwrap();
    }
}

#[test]
fn input_after_a_large_value_is_delivered_without_further_input() {
    let _alone = run_alone();
    let server = Running::start();
    let mut stream = server.connect();
    let value = vec![b'v'; 100_000];
    let mut request = b"blob 100000\n".to_vec();
    request.extend_from_slice(&value);
    request.extend_from_slice(b"hop behind\n");
    let mut back = vec![0; value.len()];
    for _ in 0..100 {
        stream.write_all(&request).unwrap();
        stream.read_exact(&mut back).unwrap();
        assert!(back == value);
        assert!(line(&mut stream).starts_with("behind"));
    }
    server.stop();
}

#[test]
fn half_closed_client_receives_the_last_reply() {
    let _alone = run_alone();
    let server = Running::start();
    for _ in 0..100 {
        let mut stream = server.connect();
        let value = vec![b'v'; 300_000];
        stream.write_all(b"blob 300000\n").unwrap();
        stream.write_all(&value).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        // Wait before reading. If the server wrongly resets the connection, the reset then destroys the unread data and the test fails.
        std::thread::sleep(Duration::from_millis(2));
        let mut back = Vec::new();
        stream.read_to_end(&mut back).unwrap();
        assert!(back == value);
    }
    server.stop();
}

/// Returns the median latency of thirty requests, each sent after a pause in which every core falls asleep.
fn median_after_silence(mut ask: impl FnMut()) -> Duration {
    let mut took: Vec<Duration> = (0..30)
        .map(|_| {
            std::thread::sleep(Duration::from_millis(12));
            let asked = std::time::Instant::now();
            ask();
            asked.elapsed()
        })
        .collect();
    took.sort();
    took[took.len() / 2]
}

/// One core wakes another by writing to an eventfd, which completes a read on the sleeping core's io_uring. An io_uring can announce its
/// completions on a second eventfd, but it announces this read only after an RCU grace period. If cores slept on that second eventfd, a hop
/// between cores would take about 30 ms.
#[test]
fn sleeping_core_is_woken_promptly_by_another_core() {
    let _alone = run_alone();
    let server = Running::start();
    let mut stream = server.connect();
    stream.set_nodelay(true).unwrap();
    let hop = median_after_silence(|| {
        stream.write_all(b"hop word\n").unwrap();
        line(&mut stream);
    });
    let (there, requests) = std::sync::mpsc::channel::<()>();
    let (back, answers) = std::sync::mpsc::channel();
    std::thread::spawn(move || requests.iter().for_each(|()| back.send(()).unwrap()));
    let threads = median_after_silence(|| {
        there.send(()).unwrap();
        answers.recv().unwrap();
    });
    // Compare with two plain threads that wake each other, so that the bound adapts to slow machines.
    assert!(hop < threads * 20 + Duration::from_millis(5), "a hop took {hop:?}, two threads {threads:?}");
    server.stop();
}

#[test]
fn reserving_a_port_that_is_in_use_fails() {
    let _alone = run_alone();
    let free = reactor::ListenAddresses::default().reserve(SocketAddr::from(([127, 0, 0, 1], 0)));
    assert_ne!(free.unwrap().port(), 0);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let error = reactor::ListenAddresses::default().reserve(listener.local_addr().unwrap()).unwrap_err();
    assert_eq!(error.status, 4);
    assert!(error.sentence.contains("another program listens there"), "{}", error.sentence);
}
