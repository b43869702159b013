//! Test helpers that run loadgen and a RESP server with scripted replies.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Arc, RwLock};
use wire::Outcome;
use wire::resp::{Limits, Reader};

/// A test that measures time locks this for writing, so that it runs alone. The other tests lock it for reading.
pub(crate) static MACHINE: RwLock<()> = RwLock::new(());

/// Returns a loadgen command with the whitespace-separated arguments in `line`.
pub(crate) fn loadgen(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    command.args(line.split_whitespace());
    command
}

pub(crate) fn temporary_path(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("loadgen-{name}-{}", std::process::id()))
}

/// Starts a server that handles each connection in its own thread.
pub(crate) fn serve(serve_one: impl Fn(TcpStream) + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve_one = Arc::new(serve_one);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (serve_one, stream) = (serve_one.clone(), stream.unwrap());
            stream.set_nodelay(true).unwrap();
            std::thread::spawn(move || serve_one(stream));
        }
    });
    address
}

/// Starts a server that answers PING with PONG, and every other command with `reply(command)`.
pub(crate) fn serve_replies(reply: impl Fn(&[String]) -> String + Send + Sync + 'static) -> SocketAddr {
    serve(move |mut stream| {
        let (mut received, mut chunk) = (Vec::new(), [0; 4096]);
        while let Ok(count @ 1..) = stream.read(&mut chunk) {
            received.extend_from_slice(&chunk[..count]);
            let mut replies = String::new();
            while let Some(command) = take_command(&mut received) {
                replies += &if command[0] == "PING" { "+PONG\r\n".to_owned() } else { reply(&command) };
            }
            if stream.write_all(replies.as_bytes()).is_err() {
                return;
            }
        }
    })
}

/// Removes the first command from `received` and returns its words. Returns `None` if the command is incomplete.
pub(crate) fn take_command(received: &mut Vec<u8>) -> Option<Vec<String>> {
    let Outcome::Done { value, used } = Reader::new(Limits::default()).next(received) else { return None };
    let words = value.arguments(0).map(|word| String::from_utf8_lossy(word).into_owned()).collect();
    received.drain(..used);
    Some(words)
}

/// Reads `run.json` from a result directory.
pub(crate) fn run_json(folder: &Path) -> serde_json::Value {
    serde_json::from_slice(&std::fs::read(folder.join("run.json")).unwrap()).unwrap()
}

/// Sends a signal such as `-TERM`.
pub(crate) fn signal(process: &Child, name: &str) {
    assert!(Command::new("kill").args([name, &process.id().to_string()]).status().unwrap().success());
}
