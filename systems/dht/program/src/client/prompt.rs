//! The prompt's read-and-reply loop. Standard output receives only replies, one per command, so that a script can parse
//! it. Errors go to standard error.

use super::benchmark;
use super::command::{self, Command, HELP};
use super::servers::Servers;
use dht::Limits;
use reactor::{ExitError, fatal};
use std::io::{self, BufRead, Read as _, Write};

/// Printed before each interactive input line.
const PROMPT: &str = "dht> ";
/// The number of bytes that a line may have in addition to its key and value.
const LINE_OVERHEAD: usize = 64;

/// The state of a prompt session.
#[derive(Debug)]
pub(super) struct Prompt {
    servers: Servers,
    value_size: usize,
    shows_prompt: bool,
    /// Commands whose server could not be reached.
    unreached: u64,
    /// Lines that were not valid commands.
    misused: u64,
    pub(super) has_input_failed: bool,
}

impl Prompt {
    pub(super) fn new(servers: Servers, value_size: usize, shows_prompt: bool) -> Self {
        Self { servers, value_size, shows_prompt, unreached: 0, misused: 0, has_input_failed: false }
    }

    /// Runs commands until `exit`, the end of the input, or a failure to write the output.
    pub(super) fn run(&mut self, mut input: impl BufRead, mut output: impl Write) {
        let line_max = (Limits::default().key_max + Limits::default().value_max + LINE_OVERHEAD) as u64;
        let mut line = Vec::new();
        loop {
            if self.shows_prompt && write!(output, "{PROMPT}").and_then(|()| output.flush()).is_err() {
                return;
            }
            line.clear();
            match input.by_ref().take(line_max).read_until(b'\n', &mut line) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) => {
                    self.has_input_failed = true;
                    return fatal::print_line(&format!("dht client: the input cannot be read: {error}"));
                }
            }
            let is_whole = line.ends_with(b"\n") || (line.len() as u64) < line_max;
            let proceed = if is_whole {
                self.execute(trim_line_ending(&line), &mut output)
            } else {
                self.misuse(&format!("a line may have at most {line_max} bytes"));
                input.skip_until(b'\n').map(|_| true)
            };
            if !proceed.and_then(|proceed| output.flush().map(|()| proceed)).unwrap_or(false) {
                return;
            }
        }
        if self.shows_prompt {
            // Ctrl-D leaves the cursor on the prompt's line.
            let _ = writeln!(output);
        }
    }

    /// Returns the exit status for piped input.
    ///
    /// # Errors
    /// Status 1 if a server was unreachable, or else status 2 if a line was not a valid command.
    pub(super) fn exit_status(&self) -> Result<(), ExitError> {
        let commands = |count: u64| if count == 1 { "1 command".into() } else { format!("{count} commands") };
        match (self.unreached, self.misused) {
            (0, 0) => Ok(()),
            (0, misused) => Err(ExitError::misuse(format!("{} not understood", commands(misused)))),
            (unreached, _) => {
                Err(ExitError { status: 1, sentence: format!("{} without an answer", commands(unreached)) })
            }
        }
    }

    /// Executes one line. Returns `false` if the prompt should exit.
    fn execute(&mut self, line: &[u8], output: &mut impl Write) -> io::Result<bool> {
        match command::parse(line) {
            Ok(Command::Nothing) => {}
            Ok(Command::Exit) => return Ok(false),
            Ok(Command::Help) => writeln!(output, "{HELP}")?,
            Ok(Command::KeyRequest(request)) => match self.servers.send(request) {
                Ok(mut reply) => {
                    reply.push(b'\n');
                    output.write_all(&reply)?;
                }
                Err(lost) => self.unreached(&lost),
            },
            Ok(Command::Benchmark { verb, first, count }) => {
                let keys = first..first + count;
                let (report, lost) = benchmark::run(verb, keys, self.value_size, &mut self.servers);
                writeln!(output, "{report}")?;
                lost.iter().for_each(|lost| self.unreached(lost));
            }
            Err(message) => self.misuse(&message),
        }
        Ok(true)
    }

    fn unreached(&mut self, message: &str) {
        self.unreached += 1;
        fatal::print_line(&format!("dht client: {message}"));
    }

    fn misuse(&mut self, message: &str) {
        self.misused += 1;
        fatal::print_line(&format!("dht client: {message}"));
    }
}

/// Removes a trailing LF or CRLF.
fn trim_line_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trims_lf_and_crlf_but_not_spaces() {
        assert_eq!(trim_line_ending(b"put k v \r\n"), b"put k v ");
        assert_eq!(trim_line_ending(b"put k v\n"), b"put k v");
        assert_eq!(trim_line_ending(b"put k v"), b"put k v");
        assert_eq!(trim_line_ending(b"\n"), b"");
    }

    #[test]
    fn unreachable_server_takes_precedence_in_the_exit_status() {
        let prompt = |unreached, misused| Prompt {
            servers: Servers::one("127.0.0.1", 1),
            value_size: 20,
            shows_prompt: false,
            unreached,
            misused,
            has_input_failed: false,
        };
        assert!(prompt(0, 0).exit_status().is_ok());
        assert_eq!(prompt(0, 2).exit_status().unwrap_err().status, 2);
        assert_eq!(prompt(1, 2).exit_status().unwrap_err().status, 1);
    }
}
