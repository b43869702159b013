//! Runs the multi-process programs as an unprivileged user with the usual limit of 8 MiB of locked memory. The kernel counts
//! locked memory per user, so concurrent tests of one user share that limit. To avoid this, each test switches to a user ID of
//! its own if the tests run as root.

use crate::Program;
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const MEMLOCK: &str = "--memlock=8388608:8388608";

/// A user with a home directory and a readable copy of a program.
pub struct User {
    pub id: Option<u32>,
    pub folder: TempDir,
    program: PathBuf,
}

impl User {
    /// `number` is below 10, and distinguishes the users of one test program.
    pub fn new(number: u32, program: &str) -> Self {
        let pid = std::process::id();
        let is_root = std::fs::metadata("/proc/self").is_ok_and(|metadata| metadata.uid() == 0);
        let id = is_root.then_some(2_000_000 + pid * 10 + number);
        // The functions of `faas` and the jobs of `scheduler` may run as other users, who must be able to traverse this directory.
        let open = Permissions::from_mode(0o755);
        let folder = tempfile::Builder::new().permissions(open).tempdir().expect("a folder");
        let own = folder.path().join(Path::new(program).file_name().expect("a program has a name"));
        // Other users may be unable to read the build directory.
        if std::fs::hard_link(program, &own).is_err() {
            // If this process wrote the copy, a child of another test could inherit the open file, and the copy could not be executed.
            assert!(Command::new("cp").arg(program).arg(&own).status().expect("cp is installed").success());
        }
        chown(folder.path(), id, id).expect("cannot give the directory to the test user");
        Self { id, folder, program: own }
    }

    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("prlimit");
        command.args([MEMLOCK]).arg(&self.program).args(words).current_dir(self.folder.path());
        command.env("HOME", self.folder.path()).env("TMPDIR", self.folder.path());
        if let Some(id) = self.id {
            command.uid(id).gid(id);
        }
        command
    }

    /// Starts the program and waits for its READY line.
    pub fn start(&self, words: &[&str]) -> Program {
        let running = Program::start(&mut self.command(words));
        assert!(running.ready.starts_with("READY "), "{words:?} printed {:?}", running.ready);
        running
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

/// Checks that `owner`, who started the server at `at`, may get `path`. Another user must be refused, unless the server `is_open`. The
/// refusal can be checked only if the tests run as root, because it needs a second user.
pub fn check_access(owner: &User, at: &str, path: &str, is_open: bool) {
    let request = format!("GET {path}");
    let own = request_as(owner.id, at, &request);
    assert!(own.starts_with("HTTP/1.1 200 "), "{at} {path}: {own}");
    let other = owner.id.map(|id| id + 1);
    let expected = if is_open || other.is_none() { "HTTP/1.1 200 " } else { "HTTP/1.1 403 " };
    let others = request_as(other, at, &request);
    assert!(others.starts_with(expected), "{at} {path}: {others}");
}
