//! Behaviour that exists only on real cores. The test runs its own binary as the server.

use ringwise::app::{App, Core, Request, Response, Result, Table};
use ringwise::{ConnId, Context, Input, Recovered, Runtime, Service, StorageEvent};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::task::Poll;
use std::time::Duration;
use std::{env, future, thread};

const AS_SERVER: &str = "RINGWISE_TEST_APP_SERVER";

async fn token_after_thread(_: Request, core: Core) -> Result {
    let mut is_started = false;
    let woken = future::poll_fn(|cx| {
        if std::mem::replace(&mut is_started, true) {
            return Poll::Ready(());
        }
        let waker = cx.waker().clone();
        thread::spawn(|| {
            thread::sleep(Duration::from_millis(50));
            waker.wake();
        });
        Poll::Pending
    });
    woken.await;
    Ok(Response::text(core.token()))
}

fn serve() {
    thread::spawn(|| thread::sleep(Duration::MAX));
    let app =
        App::new().listen("localhost:0").get("/token", token_after_thread).get("/table", async |_, core| {
            Ok(Response::json(&Table::new("table").insert(&core, "key", &1).await?))
        });
    let app = app.files("/files", env!("CARGO_MANIFEST_DIR"));
    ringwise::Runtime::new(app).with(|settings| settings.seed = 1).serve().unwrap();
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts the server with SIGINT ignored, checks its responses, and checks that `signal` still stops it. Returns the token that the server
/// sent for `/token`.
fn run_until(signal: &str) -> String {
    let mut command = Command::new("env");
    command.arg("--ignore-signal=INT").arg(env::current_exe().unwrap());
    command.args(["app::process::app_works", "--nocapture"]).env(AS_SERVER, "1").env_remove("RUST_LOG");
    let mut server = Server(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut log = BufReader::new(server.0.stderr.take().unwrap()).lines().map_while(|line| line.ok());
    let startup =
        log.by_ref().filter(|line| line.contains("listening at") || line.contains("runs on")).take(2);
    let address: String =
        startup.filter_map(|line| Some(line.split_once("listening at ")?.1.to_owned())).collect();
    let get = |path: &str| {
        let mut client = TcpStream::connect(&address).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(8))).unwrap();
        client.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).unwrap();
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    };
    assert_eq!(get("/table"), "internal server error\n");
    let token = get("/token");
    // The second lookup uses only the kernel's caches.
    for _ in 0..2 {
        assert_eq!(get("/files/Cargo.toml"), include_str!("../../../Cargo.toml"));
    }
    Command::new("kill").args([signal, &server.0.id().to_string()]).status().unwrap();
    assert!(server.0.wait().unwrap().success(), "an earlier thread has received the signal");
    assert!(log.any(|line| line.contains("`Runtime::data`")));
    token
}

#[test]
fn app_works_beside_other_threads_and_without_data() {
    if env::var_os(AS_SERVER).is_some() {
        return serve();
    }
    assert_ne!(run_until("-TERM"), run_until("-INT"), "tokens must not depend on the seed");
}

struct Old;
struct Renamed;

macro_rules! finishing_service {
    ($name:ident) => {
        impl Service for $name {
            type Config = ();
            type Message = ();

            fn start(_: &(), _: &mut impl Context<Message = ()>) -> Self {
                Self
            }

            fn on_recover(&mut self, _: Recovered<'_>) {}

            fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
                cx.append_record(b"record");
            }

            fn on_storage(&mut self, _: StorageEvent, cx: &mut impl Context<Message = ()>) {
                cx.shutdown_complete();
            }

            fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}
        }
    };
}
finishing_service!(Old);
finishing_service!(Renamed);

#[test]
fn renamed_service_is_told_how_to_open_its_data() {
    const DIRECTORY: &str = "RINGWISE_TEST_RENAMED_DATA";
    if let Some(directory) = env::var_os(DIRECTORY) {
        let runtime = || Runtime::new(()).data(&directory);
        return match &*env::var(AS_SERVER).unwrap() {
            "old" => runtime().run::<Old>().unwrap(),
            "renamed" => runtime().run::<Renamed>().unwrap(),
            _ => runtime().name("Old").run::<Renamed>().unwrap(),
        };
    }
    let directory = format!("{}/renamed-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let [old, renamed, named] = ["old", "renamed", "named"].map(|service| {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["app::process::renamed", "--nocapture"]).env(DIRECTORY, &directory);
        command.env(AS_SERVER, service).output().unwrap()
    });
    std::fs::remove_dir_all(directory).unwrap();
    assert_eq!([&old, &renamed, &named].map(|run| run.status.code().unwrap()), [0, 5, 0]);
    assert!(String::from_utf8_lossy(&renamed.stderr).contains("`Runtime::name(\"Old\")`"));
}
