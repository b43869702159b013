//! Runs `scheduler` as an unprivileged user with the usual limit of locked memory.

use crate::PROGRAM;
use cli_testing::Program;
use cli_testing::ordinary_user::{User, check_access};
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;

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
    let user = User::new(3, PROGRAM);
    let cluster = user.start(&["up", "--port", "0"]);
    assert_eq!(job_output(&user, &cluster, "echo $((6 * 7))", &[]), "42\n");
}

/// Checks a cluster that an ordinary user started. If the tests run as root, it also checks a cluster that root started.
#[test]
fn a_job_cannot_read_the_token_file_or_the_data_directory() {
    let ordinary = User::new(5, PROGRAM);
    let mut ours = User::new(6, PROGRAM);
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

/// A request can run code as the user who started the server, so requests from other users are refused.
#[test]
fn other_local_users_are_refused() {
    let user = User::new(7, PROGRAM);
    for open in [&[][..], &["--insecure-open"]] {
        let cluster = user.start(&[&["up", "--port", "0"], open].concat());
        let node = cluster.value("nodes").split(['-', ',']).next().expect("the cluster has a node");
        check_access(&user, cluster.value("client"), "/api/v1/jobs", !open.is_empty());
        check_access(&user, node, "/api/v1/jobs", !open.is_empty());
        check_access(&user, node, "/metrics", true);
    }
}
