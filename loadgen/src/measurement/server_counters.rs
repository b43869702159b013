//! Reads the server's own request counter before and after a run. A mismatch with loadgen's count reveals replies that did not come from
//! the server, such as replies from a proxy. If `--metric` is given, loadgen reads that Prometheus counter. Otherwise, it queries a RESP
//! server with INFO. A comparison is reported only if the counter could be read both times.

use crate::plan::{Load, Protocol, connect, is_script_call, query_server, request_target};
use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::time::Duration;
use tls::{BlockingStream, Credentials};
use web::client::{BlockingResponse, ClientRequest};
use wire::resp::Reply;

/// A mismatch is reported if the two counts differ by more than this fraction of the requests sent.
const TOLERANCE: f64 = 0.01;
const TIMEOUT: Duration = Duration::from_secs(5);
const PAGE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct CounterComparison {
    /// The requests that the server counted between the two readings.
    pub(crate) counted: u64,
    /// The requests that loadgen sent, including unmeasured ones.
    pub(crate) written: u64,
}

impl CounterComparison {
    pub(crate) fn differ(&self) -> bool {
        self.counted.abs_diff(self.written) as f64 > self.written as f64 * TOLERANCE
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CounterReading {
    requests: u64,
    /// The number of requests that a reading sends, including its login. The server counts that many between two readings, so `compare`
    /// subtracts them.
    own: u64,
}

impl CounterReading {
    /// Reads the request counter. If `metric` (`http://host:port/path#name`) is given, the result is the sum of all series of that metric.
    /// Otherwise, the result is the sum of the counters that INFO returns on all targets, or `None` if a target provides no counter. Fails
    /// if `metric` cannot be read. Also fails if a target requires a password that was not given, rejects the login, or does not answer
    /// INFO in time, because every request of the run would then fail too.
    pub(crate) fn read(load: &Load, metric: Option<&str>) -> Result<Option<Self>, String> {
        match (metric, &load.protocol) {
            (Some(metric), _) => scrape(metric, load.login.transport.credentials.as_deref())
                .map(|requests| Some(Self { requests, own: 0 })),
            (None, Protocol::Resp) => Self::from_info(load),
            (None, Protocol::FramedText | Protocol::Http(_)) => Ok(None),
        }
    }

    fn from_info(load: &Load) -> Result<Option<Self>, String> {
        // Servers also count the commands that scripts call, so for a load with scripts, only the calls of scripts are compared.
        let only_scripts = load.calls_scripts();
        let section: &[u8] = if only_scripts || load.targets.len() > 1 { b"all" } else { b"stats" };
        // Several targets can be ports of one process, such as the cores of dht. Each of them reports the counter of the whole process.
        let mut run_ids = BTreeSet::new();
        let mut requests = 0;
        for target in &load.targets {
            let read = |reply: Reply<'_>| match reply {
                Reply::Error(why) if why.starts_with(b"NOAUTH") => Err(missing_password(*target, why)),
                reply if field(reply, "run_id:").is_some_and(|id| !run_ids.insert(id.to_owned())) => {
                    Ok(Some(0))
                }
                reply if only_scripts => Ok(script_calls(reply)),
                reply => Ok(commands_processed(reply)),
            };
            match query_server(*target, &load.login, load.timeout, &[b"INFO", section], read) {
                Ok(counted) => match counted? {
                    Some(counted) => requests += counted,
                    None => return Ok(None),
                },
                Err(why)
                    if matches!(why.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
                        && !load.login.commands().is_empty() =>
                {
                    return Err(format!("{target} rejected the login: {why}"));
                }
                Err(why) if matches!(why.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    return Err(format!("{target} has not answered within {:?}", load.timeout));
                }
                Err(_) => return Ok(None),
            }
        }
        let own = if only_scripts { 0 } else { load.targets.len() * (load.login.commands().len() + 1) };
        Ok(Some(Self { requests, own: own as u64 }))
    }

    /// Compares the counter's increase during the run with `written`, the number of requests sent. `self` is the
    /// reading before the run, and `after` is the reading after the run. Returns `None` if the counter went backwards
    /// because the server restarted.
    pub(crate) fn compare(self, after: Self, written: u64) -> Option<CounterComparison> {
        let counted = after.requests.checked_sub(self.requests)?;
        Some(CounterComparison { counted: counted.saturating_sub(self.own), written })
    }
}

fn missing_password(target: SocketAddr, why: &[u8]) -> String {
    let why = String::from_utf8_lossy(why);
    format!("{target} requires a password: pass --password-file FILE (the server replied: {why})")
}

fn commands_processed(reply: Reply<'_>) -> Option<u64> {
    field(reply, "total_commands_processed:")?.trim().parse().ok()
}

/// Returns the rest of the line of an INFO reply that begins with `prefix`.
fn field<'a>(reply: Reply<'a>, prefix: &str) -> Option<&'a str> {
    let (Reply::Bulk(text) | Reply::Verbatim { text, .. }) = reply else { return None };
    core::str::from_utf8(text).ok()?.lines().find_map(|line| line.strip_prefix(prefix))
}

/// Sums the calls of scripts and functions in lines such as `cmdstat_eval:calls=5,usec=80`.
fn script_calls(reply: Reply<'_>) -> Option<u64> {
    let (Reply::Bulk(text) | Reply::Verbatim { text, .. }) = reply else { return None };
    let calls = |line: &str| {
        let (name, fields) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        fields.split(',').next()?.parse::<u64>().ok().filter(|_| is_script_call(&name.to_ascii_uppercase()))
    };
    Some(core::str::from_utf8(text).ok()?.lines().filter_map(calls).sum())
}

/// Fetches a Prometheus text page and returns the sum of the counter's series. An `https://` page is fetched with the
/// credentials of the target.
fn scrape(metric: &str, credentials: Option<&Credentials>) -> Result<u64, String> {
    let tls = metric
        .starts_with("https://")
        .then(|| credentials.ok_or("an https:// page needs a target with TLS"))
        .transpose()?;
    let (host, path, name) =
        parse_metric(metric).ok_or("it is not of the form http://HOST:PORT/PATH#NAME")?;
    let text = fetch(host, path, tls).map_err(|error| format!("the page cannot be read: {error}"))?;
    sum(&text, name).ok_or_else(|| format!("the page has no counter {name}"))
}

/// Splits a `--metric` value into the host with its port, the path and the counter name.
fn parse_metric(metric: &str) -> Option<(&str, &str, &str)> {
    let (page, name) = metric.strip_prefix("http://").or(metric.strip_prefix("https://"))?.split_once('#')?;
    let (host, path) = page.split_once('/').unwrap_or((page, "metrics"));
    let (host_name, port) = host.rsplit_once(':')?;
    let whole = !host_name.is_empty() && !name.is_empty() && port.parse::<u16>().is_ok();
    whole.then_some((host, path, name))
}

/// Returns the body of the page.
fn fetch(host: &str, path: &str, tls: Option<&Credentials>) -> io::Result<String> {
    let socket = connect(host, TIMEOUT)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let stream = BlockingStream::new(socket, host.rsplit_once(':').unwrap_or_default().0, tls)?;
    let target = request_target(&format!("/{path}")).map_err(io::Error::other)?;
    let response = BlockingResponse::fetch(stream, ClientRequest::get(target).header("Host", host))?;
    let mut text = String::new();
    response.take(PAGE_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

fn sum(text: &str, name: &str) -> Option<u64> {
    let value = |line: &str| {
        let rest = line.strip_prefix(name)?;
        let value = match rest.as_bytes().first()? {
            b'{' => rest.rsplit_once('}')?.1,
            b' ' => rest,
            _ => return None,
        };
        value.split_whitespace().next()?.parse::<f64>().ok()
    };
    let found: Vec<f64> = text.lines().filter_map(value).collect();
    (!found.is_empty()).then(|| found.iter().sum::<f64>() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};

    #[test]
    fn server_counters_are_parsed() {
        let info = b"# Stats\r\ntotal_connections_received:5\r\ntotal_commands_processed:123\r\n";
        assert_eq!(commands_processed(Reply::Bulk(info)), Some(123));
        assert_eq!(commands_processed(Reply::Error(b"ERR")), None);
        let page = "HTTP/1.1 200 OK\r\n\r\n# HELP x_total y\nx_total{core=\"0\"} 5\nx_total{core=\"1\"} 7\nx_total_more 9\n";
        assert_eq!(sum(page, "x_total"), Some(12));
        assert_eq!(sum(page, "x_totals"), None);
    }

    #[test]
    fn a_counter_that_cannot_be_read_is_an_error() {
        assert_eq!(parse_metric("http://h:1/a/b#x_total"), Some(("h:1", "a/b", "x_total")));
        let wrong = "h:1/metrics#x http://h:1/metrics http://h:1/metrics# http://h/metrics#x http://h:p#x";
        for wrong in wrong.split(' ') {
            assert!(scrape(wrong, None).is_err_and(|why| why.contains("not of the form")), "{wrong}");
        }
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nx_total 5\n").unwrap();
        });
        let missing = scrape(&format!("http://{at}/metrics#nope"), None);
        assert_eq!(missing, Err("the page has no counter nope".to_owned()));
        server.join().unwrap();
        let gone = scrape(&format!("http://{at}/metrics#x_total"), None);
        assert!(gone.is_err_and(|why| why.contains("cannot be read")));
    }

    #[test]
    fn a_difference_above_one_percent_is_reported() {
        assert!(!CounterComparison { counted: 1_009, written: 1_000 }.differ());
        assert!(CounterComparison { counted: 1_011, written: 1_000 }.differ());
        assert!(CounterComparison { counted: 0, written: 1 }.differ());
        let reading = |requests| CounterReading { requests, own: 1 };
        let expected = CounterComparison { counted: 10, written: 10 };
        assert_eq!(reading(5).compare(reading(16), 10), Some(expected));
        assert_eq!(reading(5).compare(reading(3), 10), None);
    }
}
