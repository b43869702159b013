//! A cache with memcached's text protocol, sharded across all cores: `memcached [ADDRESS]`. It has no eviction and no delayed flush.

use ringwise::app::{App, Core};
use ringwise::net::TcpStream;
use ringwise::task::until_shutdown;
use std::collections::HashMap;
use std::io::{self, Error, ErrorKind};

const LINE_MAX: usize = 64 << 10;
const VALUE_MAX: usize = 1 << 20;
/// A larger expiry is a Unix time instead of a number of seconds.
const RELATIVE_EXPIRY_MAX: i64 = 30 * 24 * 3600;

struct Command {
    words: Vec<String>,
    data: Vec<u8>,
    now: i64,
}

struct Item {
    data: Vec<u8>,
    flags: u32,
    expires: i64,
    version: u64,
}

#[derive(Default)]
struct Shard(HashMap<String, Item>, u64);

/// Runs a command on the core that owns its key. Returns `None` if the command is malformed.
fn execute(Shard(items, version): &mut Shard, Command { words, data, now }: Command) -> Option<Vec<u8>> {
    let [name, key, rest @ ..] = &words[..] else { return None };
    *version += 1;
    let status = match (&**name, items.get_mut(&**key).filter(|item| item.expires > now)) {
        ("get" | "gets", None) => return Some(Vec::new()),
        ("get" | "gets", Some(item)) => {
            let version = if name == "gets" { format!(" {}", item.version) } else { String::new() };
            let head = format!("VALUE {key} {} {}{version}\r\n", item.flags, item.data.len());
            return Some([head.as_bytes(), &item.data, b"\r\n"].concat());
        }
        ("add", Some(_)) | ("replace" | "append" | "prepend", None) => "NOT_STORED",
        ("cas" | "delete" | "incr" | "decr", None) => "NOT_FOUND",
        ("cas", Some(item)) if rest[3].parse() != Ok(item.version) => "EXISTS",
        ("delete", Some(_)) => items.remove(&**key).map(|_| "DELETED")?,
        ("append" | "prepend", Some(item)) if item.data.len() + data.len() > VALUE_MAX => "NOT_STORED",
        ("append" | "prepend", Some(item)) => {
            item.data =
                if name == "append" { [&item.data[..], &data] } else { [&data[..], &item.data] }.concat();
            item.version = *version;
            "STORED"
        }
        ("incr" | "decr", Some(item)) => {
            let (old, by): (u64, _) = (str::from_utf8(&item.data).ok()?.parse().ok()?, rest[0].parse().ok()?);
            let new = if name == "incr" { old.wrapping_add(by) } else { old.saturating_sub(by) };
            (item.data, item.version) = (new.to_string().into(), *version);
            str::from_utf8(&item.data).ok()?
        }
        _ => {
            let expires = match rest[1].parse().ok()? {
                0 => i64::MAX,
                seconds @ ..=RELATIVE_EXPIRY_MAX => now + seconds,
                time => time,
            };
            let item = Item { data, flags: rest[0].parse().ok()?, expires, version: *version };
            items.insert(key.to_string(), item);
            "STORED"
        }
    };
    Some(format!("{status}\r\n").into())
}

async fn ask_owner(core: &Core<Shard>, words: &[&str], data: Vec<u8>) -> Vec<u8> {
    let now = (core.wall_time().micros() / 1_000_000) as i64;
    let command = Command { words: words.iter().map(ToString::to_string).collect(), data, now };
    let reply = core.call(core.core_for(words[1]), |shard| execute(shard, command)).await;
    reply.unwrap_or_else(|| "CLIENT_ERROR invalid number\r\n".into())
}

async fn serve(mut client: TcpStream, core: Core<Shard>) -> io::Result<()> {
    while let Some(line) = until_shutdown(client.next_line(LINE_MAX)).await.unwrap_or(Ok(None))? {
        let mut words = Vec::from_iter(str::from_utf8(&line).map_err(Error::other)?.split_ascii_whitespace());
        let may_be_quiet = !matches!(words[..], ["get" | "gets" | "stats" | "version", ..]);
        let is_quiet = may_be_quiet && words.pop_if(|last| *last == "noreply").is_some();
        let reply: Vec<u8> = match words[..] {
            [name @ ("get" | "gets"), _, ..] => {
                for key in &words[1..] {
                    client.write_all(&ask_owner(&core, &[name, key], Vec::new()).await).await?;
                }
                "END\r\n".into()
            }
            ["set" | "add" | "replace" | "append" | "prepend", _, _, _, size] | ["cas", _, _, _, size, _] => {
                let size = size.parse().ok().filter(|size| *size <= VALUE_MAX);
                let data = client.next_bytes(size.ok_or(ErrorKind::InvalidData)?).await?;
                client.next_line(2).await?.ok_or(ErrorKind::UnexpectedEof)?;
                ask_owner(&core, &words, data).await
            }
            ["delete", _] | ["incr" | "decr", _, _] => ask_owner(&core, &words, vec![]).await,
            ["flush_all"] | ["flush_all", "0"] => {
                core.call_all(|shard| shard.0.clear()).await;
                "OK\r\n".into()
            }
            ["verbosity", _] => "OK\r\n".into(),
            ["stats"] => format!("STAT threads {}\r\nEND\r\n", core.shard().cores).into(),
            ["version", ..] => "VERSION 1.6.0\r\n".into(),
            ["quit", ..] => break,
            _ => "ERROR\r\n".into(),
        };
        if !is_quiet {
            client.write_all(&reply).await?;
        }
    }
    Ok(())
}

fn main() -> ringwise::Result {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:11211".into());
    ringwise::Runtime::new(App::with_state(Shard::default).accept(address, serve)).serve()
}
