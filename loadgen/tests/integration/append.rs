//! Runs `loadgen append` against scripted servers that fail over, with and without losing data.

use crate::support::{MACHINE, loadgen, serve, serve_replies, signal, take_command, temporary_path};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::process::{Output, Stdio};
use std::sync::{Arc, Mutex};

/// The failover happens after this many transactions. The first node is the master before the failover, and the second
/// node after it.
const FAILOVER_AFTER: u64 = 100;

/// How the first node behaves after the failover.
#[derive(Clone, Copy)]
enum OldMaster {
    Closes,
    Hangs,
    Refuses,
}

/// The data that both nodes share.
#[derive(Default)]
struct Store {
    lists: BTreeMap<String, Vec<String>>,
    executed: u64,
    /// Whether the failover deletes all values.
    is_lossy: bool,
    lost: usize,
}

type SharedStore = Arc<Mutex<Store>>;

fn array(words: &[String]) -> String {
    let elements: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{elements}", words.len())
}

impl Store {
    fn master(&self) -> usize {
        usize::from(self.executed >= FAILOVER_AFTER)
    }

    fn execute(&mut self, commands: &[Vec<String>]) -> String {
        let execute_one = |command: &Vec<String>| {
            let list = self.lists.entry(command[1].clone()).or_default();
            if command[0] == "LRANGE" {
                return array(list);
            }
            list.push(command[2].clone());
            format!(":{}\r\n", list.len())
        };
        let replies = commands.iter().map(execute_one).collect();
        self.executed += 1;
        if self.is_lossy && self.executed == FAILOVER_AFTER {
            self.lost = std::mem::take(&mut self.lists).values().map(Vec::len).sum();
        }
        replies
    }
}

fn serve_node(node: usize, store: &SharedStore, old_master: OldMaster) -> SocketAddr {
    let store = store.clone();
    serve(move |mut stream| {
        let (mut received, mut chunk) = (Vec::new(), [0; 4096]);
        let mut queue: Option<Vec<Vec<String>>> = None;
        while let Ok(count @ 1..) = stream.read(&mut chunk) {
            received.extend_from_slice(&chunk[..count]);
            while let Some(command) = take_command(&mut received) {
                let mut store = store.lock().unwrap();
                let is_master = store.master() == node;
                let reply = match (&command[0][..], &mut queue, old_master) {
                    ("ROLE", ..) => array(&[if is_master { "master" } else { "slave" }.to_owned()]),
                    ("MULTI", ..) => {
                        queue = Some(Vec::new());
                        "+OK\r\n".to_owned()
                    }
                    ("RPUSH" | "LRANGE", Some(queue), _) => {
                        queue.push(command);
                        "+QUEUED\r\n".to_owned()
                    }
                    _ if is_master => match queue.take() {
                        Some(commands) => format!("*{}\r\n{}", commands.len(), store.execute(&commands)),
                        None => store.execute(&[command]),
                    },
                    (.., OldMaster::Closes) => return,
                    (.., OldMaster::Hangs) => continue,
                    (.., OldMaster::Refuses) => {
                        queue = None;
                        "-READONLY This node is a replica.\r\n".to_owned()
                    }
                };
                let _ = stream.write_all(reply.as_bytes());
            }
        }
    })
}

fn serve_pair(store: &SharedStore, old_master: OldMaster) -> [SocketAddr; 2] {
    [serve_node(0, store, old_master), serve_node(1, store, OldMaster::Refuses)]
}

#[track_caller]
fn report(output: &Output, status: i32) -> Value {
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(status), "{text}{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_str(&text).unwrap()
}

#[test]
fn failover_without_loss_passes() {
    let _shared = MACHINE.read();
    for (old_master, error) in
        [(OldMaster::Closes, "closed"), (OldMaster::Hangs, "timeout"), (OldMaster::Refuses, "READONLY")]
    {
        let store = SharedStore::default();
        let [first, second] = serve_pair(&store, old_master);
        let timeout = if error == "timeout" { "200ms" } else { "60s" };
        let line = format!("append redis://{first},{second} -c 3 -n 400 --timeout {timeout} --json");
        let report = report(&loadgen(&line).output().unwrap(), 0);
        assert_eq!(report["verdict"], "strictly_serializable");
        assert!(report["errors"][error].as_u64() > Some(0), "{report}");
        assert_eq!(store.lock().unwrap().master(), 1);
    }
}

#[test]
fn losses_behind_a_sentinel_are_counted_and_saved() {
    let _shared = MACHINE.read();
    let store = Arc::new(Mutex::new(Store { is_lossy: true, ..Store::default() }));
    let nodes = serve_pair(&store, OldMaster::Closes);
    let watched = store.clone();
    let sentinel = serve_replies(move |command| {
        assert_eq!(command, ["SENTINEL", "get-master-addr-by-name", "shop"]);
        let master = nodes[watched.lock().unwrap().master()];
        array(&[master.ip().to_string(), master.port().to_string()])
    });
    let file = temporary_path("append-history");
    let options = format!("--sentinel shop -n 300 --timeout 60s --json --history {}", file.display());
    let report = report(&loadgen(&format!("append redis://{sentinel} {options}")).output().unwrap(), 10);
    let lost = store.lock().unwrap().lost;
    assert!(
        lost > 0 && report["writes"]["lost"] == lost && report["anomalies"]["lost_append"] == lost,
        "{report}"
    );

    let checked = loadgen(&format!("check {}", file.display())).output().unwrap();
    let text = String::from_utf8_lossy(&checked.stdout);
    assert!(checked.status.code() == Some(10) && text.contains(&format!(" {lost} lost,")), "{text}");
    std::fs::remove_file(file).unwrap();
}

#[test]
fn signal_ends_the_load_and_starts_the_check() {
    let _shared = MACHINE.read();
    let store = SharedStore::default();
    let [first, second] = serve_pair(&store, OldMaster::Refuses);
    let mut command = loadgen(&format!("append redis://{first},{second} --rate 2k --timeout 60s --json"));
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let announcement = BufReader::new(process.stderr.take().unwrap()).lines().next().unwrap().unwrap();
    assert!(announcement.starts_with("loadgen: running"), "{announcement}");
    while store.lock().unwrap().master() == 0 {
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    signal(&process, "-TERM");
    assert_eq!(report(&process.wait_with_output().unwrap(), 0)["writes"]["unread_keys"], 0);
}

#[test]
fn run_without_service_is_incomplete() {
    let _shared = MACHINE.read();
    let server = serve_replies(|_| "-CLUSTERDOWN There is no leader.\r\n".to_owned());
    let line = format!("append redis://{server} -n 20 --final-timeout 0s --outage 0s --timeout 60s --json");
    let report = report(&loadgen(&line).output().unwrap(), 1);
    assert_eq!(report["verdict"], "incomplete");
    assert_eq!(report["outages"][0]["recovered"], false);
}
