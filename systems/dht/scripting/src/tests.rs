//! Tests of the whole crate through its public interface, with a host that has a few fixed replies.

mod closure_cache;
mod limits;
mod programs;
mod transcripts;

use crate::{Failure, Host, Interpreter, Interrupt, Program};
use wire::resp::{Version, Writer};

const REPLY_MAX: usize = 1024 * 1024;

#[derive(Default)]
struct FakeHost {
    reply: Vec<u8>,
    ticks: usize,
    /// The host interrupts the script at the call of `tick` with this number. Later calls succeed again.
    last_tick: Option<usize>,
    seeds: u64,
    log: Vec<(u8, String)>,
}

impl Host for FakeHost {
    fn call(&mut self, words: &[&[u8]], version: Version) -> Result<&[u8], Interrupt> {
        self.reply.clear();
        let mut writer = Writer::new(&mut self.reply, version);
        match words {
            [b"ping"] => writer.simple("PONG"),
            [b"echo", text] => writer.bulk(text),
            [b"get", _] => writer.null(),
            [b"count", rest @ ..] => writer.integer(rest.len() as i64),
            [b"select", _] => writer.error("ERR DB index is out of range"),
            [b"debug", b"protocol", kind] => return Ok(sample_reply(kind, version)),
            [b"interrupt"] => return Err(Interrupt),
            _ => panic!("unexpected command"),
        }
        Ok(&self.reply)
    }

    fn tick(&mut self) -> Result<(), Interrupt> {
        self.ticks += 1;
        if Some(self.ticks) == self.last_tick { Err(Interrupt) } else { Ok(()) }
    }

    fn is_permitted(&mut self, words: &[&[u8]]) -> Result<bool, &'static str> {
        if words[0] == b"get" { Ok(true) } else { Err("Invalid command passed to redis.acl_check_cmd()") }
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        self.log.push((level, String::from_utf8_lossy(text).into()));
    }

    fn random_seed(&mut self) -> u64 {
        self.seeds += 1;
        self.seeds << 20
    }
}

/// Returns the reply of Redis to `DEBUG PROTOCOL`.
fn sample_reply(kind: &[u8], version: Version) -> &'static [u8] {
    match (kind, version) {
        (b"integer", _) => b":12345\r\n",
        (b"array", _) => b"*3\r\n:0\r\n:1\r\n:2\r\n",
        (b"double", Version::Three) => b",3.141\r\n",
        (b"bignum", Version::Three) => b"(1234567999999999999999999999999999999\r\n",
        (b"verbatim", Version::Three) => b"=29\r\ntxt:This is a verbatim\nstring\r\n",
        (b"map", Version::Three) => b"%3\r\n:0\r\n#f\r\n:1\r\n#t\r\n:2\r\n#f\r\n",
        (b"set", Version::Three) => b"~3\r\n:0\r\n:1\r\n:2\r\n",
        (b"attrib", Version::Three) => {
            b"|1\r\n+a\r\n:1\r\n$39\r\nSome real reply following the attribute\r\n"
        }
        _ => panic!("unexpected sample"),
    }
}

/// An interpreter and its host. Replies are returned with spaces instead of line endings, and with `<sha>` for the script's digest.
#[derive(Default)]
struct Session {
    interpreter: Interpreter,
    host: FakeHost,
    version: Version,
}

impl Session {
    fn eval(&mut self, body: &str) -> String {
        match self.interpreter.load_script(body.as_bytes()) {
            Ok(script) => {
                self.run(Program::Script(&script)).replace(&*String::from_utf8_lossy(&script.sha), "<sha>")
            }
            Err(text) => format!("-{text}"),
        }
    }

    fn run(&mut self, program: Program<'_>) -> String {
        let mut reply = Vec::new();
        let keys: [&[u8]; 2] = [b"key1", b"key2"];
        match self.interpreter.run(
            program,
            &keys,
            &[b"arg1"],
            &mut self.host,
            self.version,
            REPLY_MAX,
            &mut reply,
        ) {
            Ok(()) => String::from_utf8_lossy(&reply).trim_end().replace("\r\n", " "),
            Err(Failure::Error(text)) => format!("-{text}"),
            Err(Failure::Interrupted { location }) => format!("interrupted {location}"),
        }
    }
}
