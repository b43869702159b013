//! Checks that loadgen detects a server that serves stale reads or loses acknowledged writes. Also checks that loadgen
//! reports nothing for a correct server.

use crate::support::{self, MACHINE, run_json, serve_replies, temporary_path};
use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::process::Output;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

type Values = BTreeMap<String, String>;

#[derive(Default)]
struct Store {
    values: Values,
    /// If present, reads are answered from this stale copy, which keeps the first value of each key.
    old_copy: Option<Values>,
}

impl Store {
    fn execute(&mut self, command: &[String]) -> String {
        match &command[0][..] {
            "SET" => {
                self.values.insert(command[1].clone(), command[2].clone());
                if let Some(copy) = &mut self.old_copy {
                    copy.entry(command[1].clone()).or_insert_with(|| command[2].clone());
                }
                "+OK\r\n".to_owned()
            }
            "GET" => match self.old_copy.as_ref().unwrap_or(&self.values).get(&command[1]) {
                Some(value) => format!("${}\r\n{value}\r\n", value.len()),
                None => "$-1\r\n".to_owned(),
            },
            _ => "-ERR unknown\r\n".to_owned(),
        }
    }
}

type SharedStore = Arc<Mutex<Store>>;

fn serve(store: &SharedStore) -> SocketAddr {
    let store = store.clone();
    serve_replies(move |command| store.lock().unwrap().execute(command))
}

/// Starts a server that sends an event to `events` after 1,500 reads. If `forgets` is set, it then also loses the writes that arrived
/// during the last 250 reads. Counting reads keeps the loss within the run, however long the startup and the preload take.
fn serve_with_disturbance(events: SocketAddr, forgets: bool) -> SocketAddr {
    let store = SharedStore::default();
    let saved = Mutex::new(Values::new());
    let reads = AtomicUsize::new(0);
    serve_replies(move |command| {
        let mut store = store.lock().unwrap();
        match (command[0] == "GET").then(|| reads.fetch_add(1, Ordering::Relaxed)) {
            Some(1_250) => saved.lock().unwrap().clone_from(&store.values),
            Some(1_500) => {
                if forgets {
                    store.values = std::mem::take(&mut *saved.lock().unwrap());
                }
                UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"went back", events).unwrap();
            }
            _ => {}
        }
        store.execute(command)
    })
}

fn loadgen(line: &str) -> Output {
    let output = support::loadgen(line).output().unwrap();
    assert!(output.status.code().is_some(), "{}", String::from_utf8_lossy(&output.stderr));
    output
}

/// Records a history of 2,000 requests against this store, and returns the output and exit status of `loadgen check`.
fn check(name: &str, store: &SharedStore) -> (String, Option<i32>) {
    let (target, file) = (serve(store), temporary_path(name));
    let run = loadgen(&format!(
        "run resp://{target} -c 8 -k 10 -m get=50,set=50 -n 2000 --cores 0 --timeout 60s --seed 1 --history {}",
        file.display()
    ));
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    let check = loadgen(&format!("check {}", file.display()));
    std::fs::remove_file(file).unwrap();
    (String::from_utf8_lossy(&check.stdout).into_owned(), check.status.code())
}

#[test]
fn a_server_that_answers_from_an_old_copy_is_not_linearizable() {
    let _shared = MACHINE.read();
    let right = SharedStore::default();
    let (output, status) = check("right", &right);
    assert!(output.ends_with("\nLINEARIZABLE\n") && status == Some(0), "{status:?} {output}");

    // The seed fixes the requests, and only eight overlap, so every key is read after one of its hundred writes was acknowledged.
    let broken = Arc::new(Mutex::new(Store { old_copy: Some(Values::new()), ..Store::default() }));
    let (output, status) = check("broken", &broken);
    assert!(output.contains("NOT LINEARIZABLE: 10 keys") && status == Some(10), "{status:?} {output}");
    assert!(output.contains("key 0: version "), "{output}");
}

/// Performs two runs. In the second run, the store loses half a second of writes. During both runs, the test reports a disturbance to the
/// UDP address of `--events`. That option makes loadgen read back every key and count the lost writes.
#[test]
fn lost_acknowledged_writes_are_counted() {
    let _shared = MACHINE.read();
    for forgets in [false, true] {
        let out = temporary_path(if forgets { "forgets" } else { "remembers" });
        let free = UdpSocket::bind("127.0.0.1:0").unwrap();
        let events = free.local_addr().unwrap();
        drop(free);
        let target = serve_with_disturbance(events, forgets);
        // With few writes to many keys, most lost writes are not overwritten before the run ends.
        let run = loadgen(&format!(
            "run resp://{target} -c 8 -k 2000 -m get=50,set=50 -d 4s --rate 1k --seed 1 --events {events} -o {}",
            out.display()
        ));
        assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
        let writes = &run_json(&out)["writes"];
        assert!(writes["acknowledged"].as_u64() > Some(1_500), "{writes}");
        assert_eq!(writes["unread_keys"], 0, "{writes}");
        assert_eq!(writes["lost"].as_u64() > Some(50), forgets, "{writes}");
        assert!(forgets || writes["lost"] == 0, "{writes}");
        let events = std::fs::read_to_string(out.join("events.csv")).unwrap();
        assert!(events.contains(",went back: "), "{events}");
        std::fs::remove_dir_all(out).unwrap();
    }
}
