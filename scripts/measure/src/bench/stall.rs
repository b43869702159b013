//! Demonstrates the latency that a closed loop misses (coordinated omission).
//!
//! A small server stalls for 200 ms every 2 s. loadgen sends requests to that server at a fixed rate, even during a stall. redis-benchmark
//! is a closed loop: each connection waits for its reply before it sends again, so it records only one slow request per stall. The true
//! distribution can be calculated: one in ten evenly spaced requests arrives during a stall and waits until the stall ends.

use crate::balancer::chart::{self, Lines};
use crate::peers::process::output;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

/// The time from the start of one stall to the next.
const PERIOD: Duration = Duration::from_secs(2);
/// The duration of a stall.
const STALL: Duration = Duration::from_millis(200);
/// The arguments for loadgen.
const LOAD: &str = "--no-load --mix get=1 -c 20 --rate 1000 -d 30s --seed 1";
/// The arguments for redis-benchmark, chosen so that it runs about as long as loadgen.
const CLOSED: &str = "-c 20 -n 500000 GET k000000000000001";

/// A distribution, as pairs of a quantile and its latency in ms.
type Points = Vec<(f64, f64)>;

/// The results: a Markdown table, an SVG chart and the raw numbers.
pub(super) struct Results {
    pub(super) text: String,
    pub(super) picture: String,
    pub(super) json: Value,
}

/// Runs both clients against the stalling server.
pub(super) fn measure(loadgen: &Path) -> Result<Results, String> {
    let target = serve().map_err(|error| format!("cannot start the server: {error}"))?;
    let out = std::env::temp_dir().join(format!("bench-stall-{}", std::process::id()));
    let printed = output(
        Command::new(loadgen)
            .args(["run", &format!("resp://{target}")])
            .args(LOAD.split_whitespace())
            .arg("--out")
            .arg(&out),
    )?;
    let read =
        |name: &str| std::fs::read_to_string(out.join(name)).map_err(|error| format!("{name}: {error}"));
    let ours = hgrm(&read("response.hgrm")?);
    let mut run_json: Value = serde_json::from_str(&read("run.json")?).map_err(|error| error.to_string())?;
    // The recorded command contains a temporary directory and a random port. Replace it with a generic form.
    run_json["command"] = format!("loadgen run resp://SERVER {LOAD}").into();
    let _ = std::fs::remove_dir_all(&out);
    let port = target.port().to_string();
    let closed = output(
        Command::new("redis-benchmark")
            .args(["-h", "127.0.0.1", "-p", &port])
            .args(CLOSED.split_whitespace()),
    )?;
    let closed = percentiles(&closed);
    if ours.is_empty() || closed.is_empty() {
        return Err("a distribution has no rows".to_owned());
    }
    let truth: Points = (0..=400).map(|step| true_at(1.0 - 10_f64.powf(-f64::from(step) / 100.0))).collect();
    let lines = [("expected", &truth), ("loadgen", &ours), ("redis-benchmark", &closed)];
    let mut text = format!(
        "A server that stalls for {} ms of every {} ms. loadgen: `{LOAD}`; redis-benchmark: `{CLOSED}`.\n\n\
         | ms | p50 | p90 | p99 | p99.9 | max |\n|---|--:|--:|--:|--:|--:|\n",
        STALL.as_millis(),
        PERIOD.as_millis()
    );
    for (name, points) in lines {
        let _ = write!(text, "| {name} |");
        for quantile in [0.5, 0.9, 0.99, 0.999, 1.0] {
            let _ = write!(text, " {:.1} |", at(points, quantile));
        }
        text.push('\n');
    }
    let verdict = printed.lines().rev().find(|line| !line.is_empty()).unwrap_or_default();
    let _ = writeln!(text, "\nloadgen's verdict: {verdict}");
    let json = json!({"loadgen": run_json, "quantile_ms": lines.map(|(name, points)| json!({"of": name, "points": points}))});
    Ok(Results { text, picture: draw(&lines), json })
}

/// Returns the quantile and its expected latency in ms, for evenly spaced requests.
fn true_at(quantile: f64) -> (f64, f64) {
    let share = STALL.as_secs_f64() / PERIOD.as_secs_f64();
    let within = (quantile - (1.0 - share)).max(0.0) / share;
    (quantile, within * STALL.as_secs_f64() * 1e3)
}

/// Returns the value of the first point at or above `quantile`.
fn at(points: &Points, quantile: f64) -> f64 {
    let results = points.iter().find(|point| point.0 >= quantile).or(points.last());
    results.map_or(0.0, |point| point.1)
}

/// Parses HdrHistogram's text format, whose rows have a value in ms and a quantile.
fn hgrm(text: &str) -> Points {
    let row = |line: &str| {
        let mut words = line.split_whitespace().map(str::parse::<f64>);
        let (value, quantile) = (words.next()?.ok()?, words.next()?.ok()?);
        Some((quantile, value))
    };
    text.lines().filter_map(row).collect()
}

/// Parses the first of redis-benchmark's two distributions. A row looks like `99.902% <= 1.207 milliseconds (cumulative
/// count 199804)`.
fn percentiles(text: &str) -> Points {
    let row = |line: &str| {
        let (percent, rest) = line.split_once("% <= ")?;
        let value = rest.split_whitespace().next()?;
        Some((percent.trim().parse::<f64>().ok()? / 100.0, value.parse().ok()?))
    };
    let list = text.split("Latency by percentile distribution").nth(1).unwrap_or_default();
    list.lines().skip(1).map_while(row).collect()
}

/// Starts a RESP server that has no keys, with one thread per connection.
fn serve() -> std::io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let began = Instant::now();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || answer(stream, began));
        }
    });
    Ok(address)
}

fn answer(mut stream: TcpStream, began: Instant) {
    let _ = stream.set_nodelay(true);
    let (mut input, mut chunk) = (Vec::new(), [0; 4096]);
    while let Ok(count @ 1..) = stream.read(&mut chunk) {
        input.extend_from_slice(&chunk[..count]);
        let mut replies = Vec::new();
        while let Some((used, reply)) = parse_request(&input) {
            input.drain(..used);
            replies.extend_from_slice(reply);
        }
        let within = Duration::from_nanos((began.elapsed().as_nanos() % PERIOD.as_nanos()) as u64);
        thread::sleep(STALL.saturating_sub(within));
        if stream.write_all(&replies).is_err() {
            return;
        }
    }
}

/// Parses the first complete request, an array of bulk strings, and returns its length and its reply.
fn parse_request(bytes: &[u8]) -> Option<(usize, &'static [u8])> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (head, _) = text.split_once("\r\n")?;
    let elements: usize = head.strip_prefix('*')?.parse().ok()?;
    let mut at = head.len() + 2;
    for _ in 0..elements {
        let (length, _) = text.get(at..)?.split_once("\r\n")?;
        at += length.len() + 2 + length.strip_prefix('$')?.parse::<usize>().ok()? + 2;
    }
    let words = text.get(..at)?;
    let reply: &[u8] = match (elements, words.contains("GET")) {
        (1, _) => b"+PONG\r\n",
        (_, true) if !words.contains("CONFIG") => b"$-1\r\n",
        _ => b"-ERR unknown\r\n",
    };
    Some((at, reply))
}

/// The x axis ends at the percentile with this many nines. For example, 4 means 99.99 %.
const NINES: f64 = 4.0;
/// The extent of the y axis, in ms.
const Y_MAX: f64 = 220.0;

/// Draws latency against percentile, on a logarithmic x axis on which 90 %, 99 % and 99.9 % are equally spaced.
fn draw(lines: &[(&str, &Points)]) -> String {
    let nines = |quantile: f64| -(1.0 - quantile).max(10_f64.powf(-NINES)).log10();
    let marks = [(0.0, "0"), (0.9, "90 %"), (0.99, "99 %"), (0.999, "99.9 %"), (0.9999, "99.99 %")];
    let line = |(name, points): &(&str, &Points)| {
        let places = points.iter().map(|(quantile, ms)| (nines(*quantile), ms.min(Y_MAX)));
        ((*name).to_owned(), places.collect())
    };
    chart::lines(&Lines {
        title: "Response times of a server that stalls for 200 ms of every 2 s".to_owned(),
        x_label: "percentile",
        marks: marks.map(|(quantile, name)| (nines(quantile), name.to_owned())).to_vec(),
        unit: "ms",
        lines: lines.iter().map(line).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expected_latency_matches_known_values() {
        let near = |quantile: f64, ms: f64| (true_at(quantile).1 - ms).abs() < 1e-6;
        assert!(
            near(0.5, 0.0) && near(0.9, 0.0) && near(0.99, 180.0) && near(0.999, 198.0) && near(1.0, 200.0)
        );
    }

    #[test]
    fn distributions_are_read() {
        let text = "x\nLatency by percentile distribution:\n0.000% <= 0.031 milliseconds (cumulative count 1)\n\
                    99.902% <= 1.207 milliseconds (cumulative count 9)\n\nCumulative distribution of latencies:\n\
                    100.000% <= 9.1 milliseconds (cumulative count 9)\n";
        assert_eq!(percentiles(text), [(0.0, 0.031), (0.99902, 1.207)]);
        assert_eq!(hgrm("Value Percentile\n\n 1.5 0.9 3 10\n#[Mean = 1]\n"), [(0.9, 1.5)]);
        assert_eq!(parse_request(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1").map(|(used, _)| used), Some(20));
    }
}
