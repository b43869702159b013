//! Tests the replies of a real `dht serve` while it loads its data directory.

use crate::kept::{Connection, PROGRAM, scratch, start};
use cli_testing::{Program, TIMEOUT};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{ChildStderr, Command, Stdio};

const LOADING: &str = "-LOADING Redis is loading the dataset in memory";

/// The initial number of keys. The number is doubled until loading takes long enough for a test to finish its checks.
const KEYS_MIN: usize = 200_000;
const KEYS_MAX: usize = 32 * KEYS_MIN;
const KEYS_PER_REQUEST: usize = 1000;

/// A server that has begun to load its data and has logged its first progress message.
struct Starting {
    server: Program,
    log: BufReader<ChildStderr>,
    /// The main port, and then the ports of the cores.
    addresses: Vec<String>,
}

impl Starting {
    /// Returns `None` if the server becomes ready without logging any progress.
    fn new(data: &Path, options: &[&str]) -> Option<Self> {
        let mut command = Command::new(PROGRAM);
        command.args(["serve", "--port", "0", "--log-level", "debug", "--data"]).arg(data).args(options);
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program is built");
        let mut log = BufReader::new(child.stderr.take().expect("the stream is piped"));
        let out = BufReader::new(child.stdout.take().expect("the stream is piped"));
        let server = Program { child, ready: String::new(), out };
        let mut addresses = Vec::new();
        loop {
            let line = read_line(&mut log);
            match line.split_whitespace().skip(2).collect::<Vec<_>>()[..] {
                ["port", "resp" | "core", "at", address, ..] => addresses.push(address.to_owned()),
                ["loading", .., "MiB", "in", _, "s"] => return Some(Self { server, log, addresses }),
                ["READY", ..] => return None,
                _ => assert!(!line.is_empty(), "the server has ended"),
            }
        }
    }

    fn connect(&self, index: usize) -> BufReader<TcpStream> {
        let stream = TcpStream::connect(&self.addresses[index]).expect("no connection is refused");
        stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is valid");
        BufReader::new(stream)
    }

    fn wait_until_ready(&mut self) {
        assert!(read_line(&mut self.server.out).starts_with("READY"));
    }
}

/// Returns the empty string at the end of the stream.
fn read_line(stream: &mut BufReader<impl Read>) -> String {
    let mut line = String::new();
    stream.read_line(&mut line).expect("the stream is not reset");
    line.trim_end().to_owned()
}

/// Sends inline requests, and returns all replies on one line.
fn ask(stream: &mut BufReader<impl Read + Write>, requests: &[&str]) -> String {
    let text: String = requests.iter().map(|request| format!("{request}\r\n")).collect();
    stream.get_mut().write_all(text.as_bytes()).expect("the connection is open");
    let (mut received, mut position) = (Vec::new(), 0);
    let mut replies = dht::export::replies();
    for _ in requests {
        position += loop {
            if let wire::Outcome::Done { used, .. } = replies.next(&received[position..]) {
                break used;
            }
            assert!(
                stream.read_until(b'\n', &mut received).expect("the server replies") > 0,
                "the connection was closed"
            );
        };
    }
    String::from_utf8_lossy(&received).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Calls `test` with a data directory. If the server loads the data too quickly for the checks, `test` returns `None`, and is
/// called again with twice as much data.
fn with_large_data(mut test: impl FnMut(&Path) -> Option<()>) {
    let data = scratch();
    let mut keys = 0;
    while keys < KEYS_MAX {
        let server = start(data.path(), &["--durability", "memory"]);
        let mut connection = Connection::to(&server);
        for first in (keys..KEYS_MIN.max(2 * keys)).step_by(KEYS_PER_REQUEST) {
            keys = first + KEYS_PER_REQUEST;
            let pairs: String = (first..keys).map(|key| format!(" {key} v")).collect();
            assert_eq!(connection.ask(&format!("MSET{pairs}")), "+OK");
        }
        assert_eq!(server.end(), Some(0));
        if test(data.path()).is_some() {
            return;
        }
    }
    panic!("clients never got LOADING");
}

/// Returns `None` if loading ended too early for the test.
fn check_open_server(data: &Path) -> Option<()> {
    let sockets = scratch();
    let socket = sockets.path().join("socket");
    let options = ["--cluster-enabled", "yes", "--unixsocket", socket.to_str().expect("the text is UTF-8")];
    let mut starting = Starting::new(data, &options)?;
    let mut plain: Vec<_> = (0..starting.addresses.len()).map(|index| starting.connect(index)).collect();
    let mut unix = BufReader::new(UnixStream::connect(&socket).expect("no connection is refused"));
    let mut stateful = [(); 3].map(|()| starting.connect(0));
    let mut replies: Vec<_> = plain.iter_mut().map(|stream| ask(stream, &["GET 1"])).collect();
    replies.push(ask(&mut unix, &["GET 1"]));
    let info = ask(&mut plain[0], &["CLIENT SETINFO LIB-NAME test", "SELECT 0", "SELECT 16", "INFO"]);
    let hello = ask(&mut stateful[0], &["HELLO 3"]);
    let select =
        ask(&mut stateful[1], &["CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none", "SELECT 1"]);
    let multi = ask(&mut stateful[2], &["MULTI"]);
    (ask(&mut starting.connect(0), &["PING"]) == LOADING).then_some(())?;

    assert!(replies.iter().all(|reply| reply == LOADING), "{replies:?}");
    assert!(info.starts_with("+OK +OK -ERR DB index") && info.contains(" loading:1 "), "{info}");
    assert_eq!((&*select, &*multi), ("+OK +OK", LOADING));
    // New connections get a reply throughout the change from loading to serving.
    for index in (0..starting.addresses.len()).cycle() {
        match &*ask(&mut starting.connect(index), &["PING"]) {
            "+PONG" => break,
            reply => assert_eq!(reply, LOADING),
        }
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    starting.wait_until_ready();
    assert!(plain.iter_mut().all(|stream| ask(stream, &["PING"]) == "+PONG"));
    assert_eq!(ask(&mut unix, &["GET 1"]), "$1 v");
    assert!(stateful.iter_mut().all(|stream| read_line(stream).is_empty()));
    let without_id = |reply: &str| {
        let (head, tail) = reply.split_once(" id :").expect("HELLO has an ID");
        format!("{head}{}", tail.trim_start_matches(char::is_numeric))
    };
    assert_eq!(without_id(&hello), without_id(&ask(&mut starting.connect(0), &["HELLO 3"])));
    Some(())
}

fn check_password_and_shutdown(data: &Path) -> Option<()> {
    let files = scratch();
    let file = files.path().join("users");
    std::fs::write(&file, "sesame\n").expect("the file is writable");
    let mut starting = Starting::new(data, &["--auth-file", file.to_str().expect("the text is UTF-8")])?;
    let mut stream = starting.connect(0);
    let refused = ask(&mut stream, &["AUTH wrong", "HELLO 3 AUTH default wrong", "HELLO 3", "INFO", "GET 1"]);
    assert_eq!(refused.matches("-NOAUTH").count(), 3, "{refused}");
    assert_eq!(refused.matches("-WRONGPASS").count(), 2, "{refused}");
    let accepted = ask(&mut stream, &["AUTH sesame", "GET 1"]);
    accepted.contains(LOADING).then_some(())?;
    assert!(accepted.starts_with("+OK "), "{accepted}");

    starting.server.terminate();
    assert_eq!(starting.server.child.wait().expect("the process exits").code(), Some(0));
    let mut log = String::new();
    starting.log.read_to_string(&mut log).expect("the text is UTF-8");
    (!log.contains("READY")).then_some(())
}

#[test]
fn clients_get_loading_until_the_data_is_loaded() {
    with_large_data(|data| check_open_server(data).and_then(|()| check_password_and_shutdown(data)));
}

#[test]
fn an_empty_directory_is_never_reported_as_loading() {
    assert!(Starting::new(scratch().path(), &[]).is_none());
}
