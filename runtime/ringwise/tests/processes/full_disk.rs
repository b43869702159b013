//! Tests that services survive a full disk, large bursts of requests and `kill -9`. Most checks run the key-value example from the
//! persistence guide as a real process. The full disk is a small tmpfs in a mount namespace.

use crate::key_value;
use crate::support::{Process, TIMEOUT, own_address, trial, wait_for};
use libtest_mimic::Trial;
use ringwise::prelude::*;
use ringwise::{LogPosition, NodeId, StorageEvent, sim};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The environment variable that makes this binary run as a server. Its value is `example` or `appender`.
const AS_SERVER: &str = "FULL_DISK_SERVER";
/// The environment variable that makes this binary run the test inside the namespace. Its value is the mount point.
const AS_CLIENT: &str = "FULL_DISK_CLIENT";
/// The number of requests in a burst. It is several times `FANOUT_MAX`, the most messages that a service should send during one event.
const BURST: usize = 20_000;

/// Runs the server or the client, and returns true, if a test has started this process as one of them.
pub(crate) fn run_if_child() -> bool {
    let arguments: Vec<String> = std::env::args().collect();
    match (std::env::var(AS_SERVER).as_deref(), std::env::var_os(AS_CLIENT).map(PathBuf::from)) {
        (Ok("example"), _) => key_value::main().unwrap(),
        (Ok(_), _) => {
            Runtime::new(arguments[2].parse().unwrap())
                .data(&arguments[1])
                .run::<DurableLineAppender>()
                .unwrap();
        }
        (Err(_), Some(disk)) => {
            fill_and_free(&disk);
            append_until_blocked(&disk);
        }
        (Err(_), None) => return false,
    }
    true
}

pub(crate) fn trials() -> Vec<Trial> {
    let can_mount =
        Command::new("unshare").args(["-rm", "true"]).status().is_ok_and(|status| status.success());
    vec![
        trial("full_disk::services_survive_a_full_tmpfs", on_small_disk).with_ignored_flag(!can_mount),
        trial("full_disk::a_service_that_ignores_a_full_disk_survives_in_simulation", ignoring_service),
        trial("full_disk::example_survives_kills_and_changing_core_counts", change_core_count)
            .with_ignored_flag(reactor::default_cores().len() < 2),
    ]
}

fn on_small_disk() {
    let script = r#"mount -t tmpfs -o size=16m tmpfs "$FULL_DISK_CLIENT" && exec "$0""#;
    let disk = Path::new(env!("CARGO_TARGET_TMPDIR")).join("full-disk");
    std::fs::create_dir_all(&disk).unwrap();
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", script]).arg(std::env::current_exe().unwrap()).env(AS_CLIENT, disk);
    assert!(command.status().unwrap().success());
}

struct Server(Process, SocketAddr);

impl Server {
    /// Starts a service and waits until it listens.
    fn start(service: &str, data: &Path) -> Self {
        Self::spawn(&mut Command::new(std::env::current_exe().unwrap()), service, data)
    }

    fn spawn(command: &mut Command, service: &str, data: &Path) -> Self {
        let at = own_address();
        let mut process =
            Process(command.arg(data).arg(at.to_string()).env(AS_SERVER, service).spawn().unwrap());
        wait_for(|| {
            assert!(process.0.try_wait().unwrap().is_none(), "the server does not start");
            TcpStream::connect(at).ok()
        });
        Self(process, at)
    }

    fn send(&self, lines: &str) -> BufReader<TcpStream> {
        let mut stream = TcpStream::connect(self.1).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(lines.as_bytes()).unwrap();
        BufReader::new(stream)
    }

    fn request(&self, line: &str) -> String {
        self.send(line).lines().next().expect("a reply").unwrap()
    }
}

fn change_core_count() {
    let data = Path::new(env!("CARGO_TARGET_TMPDIR")).join("core-counts");
    let _ = std::fs::remove_dir_all(&data);
    let cpus: Vec<String> = reactor::default_cores().iter().map(usize::to_string).collect();
    let mut expected = vec!["(none)".to_owned(); 30];
    for (run, cores) in [1, 2, 1].into_iter().enumerate() {
        let mut command = Command::new("taskset");
        command.args(["-c", &cpus[..cores].join(",")]).arg(std::env::current_exe().unwrap());
        let server = Server::spawn(&mut command, "example", &data);
        for (key, value) in expected.iter_mut().enumerate() {
            assert_eq!(server.request(&format!("get {key}\n")), *value);
            let (line, new_value) = match (key + run * (key / 3)) % 3 {
                0 => (format!("set {key} {run}\n"), run.to_string()),
                1 => (format!("del {key}\n"), "(none)".to_owned()),
                _ => continue,
            };
            assert_eq!(server.request(&line), "ok");
            *value = new_value;
        }
        let current = format!("era-{:04}-of-{cores}", run + 1);
        let is_earlier = |name: &str| name.starts_with("era-") && name != current;
        let has_earlier =
            || data.read_dir().unwrap().any(|entry| is_earlier(entry.unwrap().file_name().to_str().unwrap()));
        wait_for(|| (!has_earlier()).then_some(()));
    }
    std::fs::remove_dir_all(&data).unwrap();
}

fn fill_and_free(disk: &Path) {
    let (data, ballast) = (disk.join("data"), disk.join("ballast"));
    std::fs::write(&ballast, vec![0; 8 << 20]).unwrap();
    let server = Server::start("example", &data);
    let burst = server.send(&"set a 1\n".repeat(BURST));
    assert_eq!(burst.lines().take(BURST).filter(|reply| reply.as_ref().unwrap() == "ok").count(), BURST);

    // Send large writes until one is refused. The write that first finds the disk full gets no reply until there is room again. So whenever
    // a reply times out, set that connection aside and continue on a new one.
    let mut waiting = Vec::new();
    let mut client = server.send("");
    let is_refused = (0..1000).any(|number| {
        // The keys differ, because compaction would free the space of overwritten values.
        let large = format!("set large{number} {}\n", "x".repeat(60_000));
        client.get_mut().write_all(large.as_bytes()).unwrap();
        client.get_ref().set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        let mut reply = String::new();
        if client.read_line(&mut reply).is_err() {
            waiting.push(std::mem::replace(&mut client, server.send("")));
        }
        reply == "error: the disk is full\n"
    });
    assert!(is_refused);
    assert_eq!(server.request("get a\n"), "1");

    std::fs::remove_file(&ballast).unwrap();
    let replies = waiting.into_iter().map(|client| {
        client.get_ref().set_read_timeout(Some(TIMEOUT)).unwrap();
        client.lines().next().expect("a reply").unwrap()
    });
    assert!(replies.collect::<Vec<_>>().contains(&"ok".to_owned()));
    assert_eq!(server.request("set large last\n"), "ok");

    drop(server);
    assert!(
        std::fs::write(&ballast, vec![0; 16 << 20]).is_err(),
        "the ballast should have filled the disk again"
    );
    let server = Server::start("example", &data);
    assert_eq!([server.request("get a\n"), server.request("get large\n")], ["1", "last"]);
}

/// Checks that a core stops reading from its sockets if its service ignores `DiskFull` and keeps appending. This keeps the service's memory
/// use bounded.
fn append_until_blocked(disk: &Path) {
    std::fs::remove_file(disk.join("ballast")).unwrap();
    let mut server = Server::start("appender", &disk.join("appended"));
    let mut client = server.send("").into_inner();
    client.set_write_timeout(Some(Duration::from_secs(1))).unwrap();
    let line = "x".repeat(50_000) + "\n";
    let error = (0..6000).find_map(|_| client.write_all(line.as_bytes()).err());
    assert_eq!(
        error.expect("the server should have stopped reading before 300 MB").kind(),
        std::io::ErrorKind::WouldBlock
    );
    assert_eq!(server.0.0.try_wait().unwrap(), None);
}

/// Appends every line, whatever the state of the disk, and sends a message for each.
///
/// The name of this type is deliberately long. The header of a log stores only 16 bytes of a service's name, and a
/// longer name must work too.
#[derive(Default)]
struct DurableLineAppender {
    appended: LogPosition,
    durable: LogPosition,
    messages: usize,
}

impl Service for DurableLineAppender {
    type Config = SocketAddr;
    type Message = ();

    fn start(listen: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(*listen);
        Self::default()
    }

    fn on_bytes(&mut self, _: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while let Some(line) = input.line() {
            self.appended = cx.append_record(line);
            cx.send_to_all_cores(());
        }
    }

    fn on_message(&mut self, _: Peer, (): &(), _: &mut impl Context<Message = ()>) {
        self.messages += 1;
    }

    fn on_storage(&mut self, event: StorageEvent, _: &mut impl Context<Message = ()>) {
        if let StorageEvent::LogDurable(upto) = event {
            self.durable = upto;
        }
    }
}

fn ignoring_service() {
    sim::seeds(3).run::<DurableLineAppender>("127.0.0.1:7001".parse().unwrap(), |sim| {
        let (node, core, client) = (NodeId(0), CoreId(0), sim.client());
        sim.fill_disk(node);
        for _ in 0..2 {
            sim.send(client, "\n".repeat(BURST));
            sim.run_for(Duration::from_secs(1));
        }
        assert_eq!(
            (sim.shard(node, core).messages, sim.shard(node, core).durable),
            (2 * BURST, LogPosition(0))
        );
        sim.free_disk(node);
        sim.run_until(|sim| sim.shard(node, core).durable == sim.shard(node, core).appended);
    });
}
