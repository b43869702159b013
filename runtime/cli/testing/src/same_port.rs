//! Starts programs that compete for a port.

use crate::{Program, free_port};
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Command, Stdio};

fn spawn(program: &str, words: &str, port: u16) -> Child {
    let mut command = Command::new(program);
    command.args(words.split(' ')).arg(port.to_string()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect("the program is built")
}

/// Waits until the program is ready or has exited.
fn wait_for_start(mut child: Child) -> Program {
    let mut out = BufReader::new(child.stdout.take().expect("the stream is piped"));
    let mut ready = String::new();
    out.read_line(&mut ready).expect("the text is UTF-8");
    Program { child, ready, out }
}

/// Starts the program four times at once, and checks that exactly one process gets the port. The last of the `words` is `--port`, to
/// which the number of the contested port is appended. The others make the program choose free ports for its other listeners, or
/// disable them.
pub fn check_one_winner(program: &str, words: &str) {
    let port = free_port();
    let started = [(); 4].map(|()| spawn(program, words, port)).map(wait_for_start);
    let (winners, losers): (Vec<_>, Vec<_>) =
        started.into_iter().partition(|one| one.ready.starts_with("READY"));
    assert_eq!(winners.len(), 1, "{words}");
    for mut loser in losers {
        let mut stderr = String::new();
        loser
            .child
            .stderr
            .take()
            .expect("the stream is piped")
            .read_to_string(&mut stderr)
            .expect("the text is UTF-8");
        assert_eq!(loser.child.wait().expect("the process exits").code(), Some(4), "{stderr}");
        assert!(stderr.contains(&format!(":{port}: another program listens there")), "{stderr}");
    }
}
