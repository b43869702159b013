//! Runs the multi-process programs as an unprivileged user with the usual limit of 8 MiB of locked memory. The kernel counts
//! locked memory per user, so concurrent tests of one user share that limit. To avoid this, each test switches to a user ID of
//! its own if the tests run as root.
#![cfg(all(feature = "faas", feature = "scheduler", feature = "waves"))]

mod program;

use program::{Program, TIMEOUT};
use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const MEMLOCK: &str = "--memlock=8388608:8388608";

/// A user with a home directory and a readable copy of a program.
struct User {
    id: Option<u32>,
    folder: TempDir,
    program: PathBuf,
}

impl User {
    fn new(number: u32, program: &str) -> Self {
        let pid = std::process::id();
        let is_root = std::fs::metadata("/proc/self").is_ok_and(|metadata| metadata.uid() == 0);
        let id = is_root.then_some(2_000_000 + pid * 10 + number);
        // The functions of `faas` and the jobs of `scheduler` may run as other users, who must be able to traverse this directory.
        let open = Permissions::from_mode(0o755);
        let folder = tempfile::Builder::new().permissions(open).tempdir().expect("a folder");
        let own = folder.path().join(Path::new(program).file_name().expect("a program has a name"));
        // Other users may be unable to read the build directory.
        if std::fs::hard_link(program, &own).is_err() {
            std::fs::copy(program, &own).expect("a copy");
        }
        chown(folder.path(), id, id).expect("cannot give the directory to the test user");
        Self { id, folder, program: own }
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("prlimit");
        command.args([MEMLOCK]).arg(&self.program).args(words).current_dir(self.folder.path());
        command.env("HOME", self.folder.path()).env("TMPDIR", self.folder.path());
        if let Some(id) = self.id {
            command.uid(id).gid(id);
        }
        command
    }

    /// Starts the program and waits for its READY line.
    fn start(&self, words: &[&str]) -> Program {
        let running = Program::start(&mut self.command(words));
        assert!(running.ready.starts_with("READY "), "{words:?} printed {:?}", running.ready);
        running
    }
}

/// Extracts a JSON string field that contains no quotes.
fn json_string<'a>(json: &'a str, key: &str) -> &'a str {
    let value = json.split(&format!("\"{key}\":\"")).nth(1).and_then(|rest| rest.split('"').next());
    value.unwrap_or_else(|| panic!("no {key} in {json}"))
}

/// Submits the pickled task `abs(-3)` and returns its ID.
fn task(faas: &Program) -> String {
    const ABS: &str = "gASVFAAAAAAAAACMCGJ1aWx0aW5zlIwDYWJzlJOULg==";
    const MINUS_THREE: &str = "gASVDAAAAAAAAABK/f///4WUfZSGlC4=";
    let body = format!("{{\"name\":\"abs\",\"payload\":\"{ABS}\"}}");
    let answer = faas.request("http", "POST", "/register_function", &body);
    let function = json_string(&answer, "function_id");
    let body = format!("{{\"function_id\":\"{function}\",\"payload\":\"{MINUS_THREE}\"}}");
    json_string(&faas.request("http", "POST", "/execute_function", &body), "task_id").to_owned()
}

#[test]
fn faas_runs_a_function() {
    let user = User::new(1, env!("CARGO_BIN_EXE_faas"));
    let faas = user.start(&["serve", "--port", "0", "--store", "memory"]);
    let result = faas.request("http", "GET", &format!("/result/{}?wait=50", task(&faas)), "");
    assert_eq!(json_string(&result, "status"), "COMPLETED", "{result}");
}

#[test]
fn status_and_workers_routes_report_why_no_worker_starts() {
    let user = User::new(2, env!("CARGO_BIN_EXE_faas"));
    let faas = user.start(&["serve", "--port", "0", "--store", "memory", "--python", "/nowhere/python3"]);
    let task = task(&faas);
    let until = Instant::now() + TIMEOUT;
    for path in [format!("/status/{task}"), "/workers".to_owned()] {
        while !faas.request("http", "GET", &path, "").contains("cannot start --python /nowhere/python3") {
            assert!(
                Instant::now() < until,
                "{path} lacks the reason: {}",
                faas.request("http", "GET", &path, "")
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Submits a shell program with these options and returns its output.
fn job_output(user: &User, cluster: &Program, program: &str, options: &[&str]) -> String {
    let words = ["submit", "--wait", "--interpreter", "sh", "--server", cluster.value("client"), "-"];
    let mut submit = user.command(&words);
    submit.args(options).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut submit = submit.spawn().expect("the program is built");
    submit
        .stdin
        .take()
        .expect("the stream is piped")
        .write_all(program.as_bytes())
        .expect("the write succeeds");
    String::from_utf8(submit.wait_with_output().expect("the process exits").stdout)
        .expect("the text is UTF-8")
}

#[test]
fn scheduler_cluster_runs_a_job() {
    let user = User::new(3, env!("CARGO_BIN_EXE_scheduler"));
    let cluster = user.start(&["up", "--port", "0"]);
    assert_eq!(job_output(&user, &cluster, "echo $((6 * 7))", &[]), "42\n");
}

/// Checks a cluster that an ordinary user started. If the tests run as root, it also checks a cluster that root started.
#[test]
fn a_job_cannot_read_the_token_file_or_the_data_directory() {
    let ordinary = User::new(5, env!("CARGO_BIN_EXE_scheduler"));
    let mut ours = User::new(6, env!("CARGO_BIN_EXE_scheduler"));
    ours.id = None;
    for user in [ordinary, ours] {
        // The file is world-readable, as an editor would save it.
        let (tokens, data) = (user.folder.path().join("tokens"), user.folder.path().join("data"));
        std::fs::write(&tokens, "a-secret\n").expect("the directory is writable");
        let display = |path: &Path| path.display().to_string();
        let words = ["up", "--port", "0", "--auth-file", &display(&tokens), "--data", &display(&data)];
        let cluster = user.start(&words);
        let program = format!("cat {}; ls {}; cat {0}; echo done", display(&tokens), display(&data));
        let output = job_output(&user, &cluster, &program, &["--auth-file", &display(&tokens)]);
        assert_eq!(output, "done\n", "as user {:?}", user.id);
    }
}

/// Sends an HTTP request as the given user, through bash's `/dev/tcp`, and returns the response.
fn request_as(user: Option<u32>, at: &str, request: &str) -> String {
    let (host, port) = at.rsplit_once(':').expect("an address with a port");
    let program = "exec 3<>/dev/tcp/$1/$2; printf '%s HTTP/1.1\\r\\nHost: localhost\\r\\nConnection: close\\r\\n\\r\\n' \"$3\" >&3; cat <&3";
    let mut command = Command::new("bash");
    command.args(["-c", program, "bash", host, port, request]);
    if let Some(id) = user {
        command.uid(id).gid(id);
    }
    String::from_utf8(command.output().expect("bash is installed").stdout).expect("the text is UTF-8")
}

/// A request to `scheduler` or `faas` can run code as the user who started the server, so requests from other users are refused.
/// The test can check the refusal only if it runs as root, because it must switch to a second user.
#[test]
fn other_local_users_are_refused() {
    let scheduler = User::new(7, env!("CARGO_BIN_EXE_scheduler"));
    let faas = User::new(8, env!("CARGO_BIN_EXE_faas"));
    let other = faas.id.map(|id| id + 1);
    for open in [&[][..], &["--insecure-open"]] {
        let cluster = scheduler.start(&[&["up", "--port", "0"], open].concat());
        let functions =
            faas.start(&[&["serve", "--port", "0", "--store", "memory", "--mode", "pull"], open].concat());
        let node = cluster.value("nodes").split(['-', ',']).next().expect("the cluster has a node");
        let expected = if open.is_empty() && other.is_some() { "HTTP/1.1 403 " } else { "HTTP/1.1 200 " };
        for (of, at, path) in [
            (&scheduler, cluster.value("client"), "/api/v1/jobs"),
            (&scheduler, node, "/api/v1/jobs"),
            (&faas, functions.value("http"), "/functions"),
        ] {
            let request = format!("GET {path}");
            let own = request_as(of.id, at, &request);
            assert!(own.starts_with("HTTP/1.1 200 "), "{at} {path}: {own}");
            let others = request_as(other, at, &request);
            assert!(others.starts_with(expected), "{at} {path}: {others}");
        }
        let metrics = request_as(other, node, "GET /metrics");
        assert!(metrics.starts_with("HTTP/1.1 200 "), "{metrics}");
    }
}

#[test]
fn a_wave_reaches_thirty_processes() {
    let user = User::new(4, env!("CARGO_BIN_EXE_waves"));
    let words = ["up", "--port", "0", "--processes", "--units", "30", "--balancer", "none"];
    let waves = user.start(&words);
    let tree = waves.request("http", "GET", "/echo", "");
    assert_eq!(tree.matches("\"name\":\"unit-").count(), 30, "{tree}");
}
