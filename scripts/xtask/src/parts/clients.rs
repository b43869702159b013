//! Tests our servers with third-party clients: redis-cli, curl, a browser, client libraries for Python, Node and Rust,
//! and a plain socket. It also compares `dht` with redis-server and runs `loadgen` against third-party web servers.
//!
//! Each Python file in scripts/clients/ that is not a helper is a test script. A script takes the path of the program
//! under test as its argument. The prefix of the script's name selects that program, and the default is `dht`. A script
//! exits with status 0 if all its checks pass. Scripts start their own servers on free ports and mostly wait, so
//! several run in parallel. Clients in other languages have their own subdirectories of scripts/clients/. These clients
//! are built under target/, and `_beside.py` starts a server for each of them.

use super::python;
use super::test_run::{Output, TestRun, processors, run_parallel};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use xtask::command::{cargo, combined, program, run, with};
use xtask::process::in_path;

/// The program that most scripts test.
const DHT: &str = "dht";

/// The name prefix of the scripts of the part `packages`.
const PACKAGES: &str = "packages";

/// Name prefixes of the scripts of the parts `more clients` and `packages`, each with the program under test.
const LONG: &[(&str, &str)] = &[
    ("balancer_", "balancer"),
    ("bench_", DHT),
    ("dht_tls", DHT),
    ("documents", DHT),
    ("durable_", DHT),
    ("faas_", "faas"),
    ("http_", DHT),
    ("library_shortener", "examples/shortener"),
    ("loadgen_", "loadgen"),
    (PACKAGES, DHT),
    ("redis_pipeline", DHT),
    ("replicaof", DHT),
    ("replicated_", DHT),
    ("request_costs", DHT),
    ("scale_", DHT),
    ("scheduler_", "scheduler"),
    ("sentinel_", DHT),
    ("shard_", DHT),
    ("waves_", "waves"),
];

/// Name prefixes of the scripts that are only run by hand. They take minutes and need programs that are rarely
/// installed. `scale_ssh` needs sshd, and `scale_ec2` needs aws and moto
/// (`pip install "awscli==1.46.3" "moto[ec2,server]==5.2.7"`).
const BY_HAND: &[&str] = &["scale_ec2", "scale_ssh"];

/// The Node tests, as arguments for `_beside.py`, which starts a server for each.
const NODE: &[&str] = &[
    "node ioredis.js",
    "node node_redis.js",
    "node sessions.js",
    // A server bound to 0.0.0.0 advertises an address to cluster clients. To check the advertised address, these runs
    // connect through one of the host's own addresses.
    "--any-address node ioredis.js",
    "--any-address node node_redis.js",
];

/// The seeds with which `scripts/test all` compares `dht` with redis-server. The range starts after the seeds that the
/// part `clients` uses.
const LONG_SEEDS: &str = "3..15";

/// The programs that `scripts/test all` needs, each with its Debian package.
const NEEDED: &[(&str, &str)] = &[
    ("node", "nodejs"),
    ("npm", "npm"),
    ("curl", "curl"),
    ("chromium", "chromium"),
    ("wrk", "wrk"),
    ("valgrind", "valgrind"),
    ("h2load", "nghttp2-client"),
    ("nginx", "nginx-light"),
    ("openssl", "openssl"),
    ("dockerd", "docker.io"),
    ("docker", "docker.io"),
    ("iptables", "iptables"),
    ("ip", "iproute2"),
    ("dh", "debhelper"),
    ("systemd-nspawn", "systemd-container"),
];

/// Runs the scripts that are not listed in [`LONG`]. All of them test `dht`.
pub(super) fn run_some(root: &Path) -> Result<(), String> {
    build(root)?;
    let python = python::environment(root)?;
    let short = scripts(root)?.into_iter().filter(|file| long_program(file).is_none());
    all(short.map(|file| script(root, &python, &file, DHT)).collect())
}

/// Runs the scripts with the given file names.
pub(super) fn run_named(root: &Path, names: &[&str]) -> Result<(), String> {
    build_with(root, &[])?;
    let python = python::environment(root)?;
    let files = names.iter().map(|name| root.join("scripts/clients").join(name));
    all(files.map(|file| script(root, &python, &file, long_program(&file).unwrap_or(DHT))).collect())
}

/// Runs all other scripts, the Node and Rust clients, and the comparison with redis-server on more seeds.
pub(super) fn run_more(root: &Path) -> Result<(), String> {
    missing(NEEDED)?;
    build(root)?;
    let python = python::environment(root)?;
    let compared = script(root, &python, &root.join("scripts/clients/compare_redis.py"), DHT);
    let mut runs = vec![with(compared, |command| command.env("RINGWISE_SEEDS", LONG_SEEDS))];
    let others = scripts(root)?.into_iter().filter(|file| !tests_packages(file));
    let long = others.filter_map(|file| Some((long_program(&file)?, file)));
    runs.extend(long.map(|(program, file)| script(root, &python, &file, program)));
    let mut outcomes = Vec::new();
    for words in [node(root), redis_rs(root).map(|program| vec![vec![program]])] {
        match words {
            Ok(each) => runs.extend(each.iter().map(|words| with_server(root, &python, words))),
            Err(why) => outcomes.push(Err(why)),
        }
    }
    outcomes.push(all(runs));
    combined(outcomes.into_iter())
}

/// Runs the scripts that build and install the packages.
pub(super) fn run_packages(root: &Path) -> Result<(), String> {
    missing(NEEDED)?;
    build(root)?;
    let python = python::environment(root)?;
    let files = scripts(root)?.into_iter().filter(|file| tests_packages(file));
    all(files.map(|file| script(root, &python, &file, DHT)).collect())
}

fn tests_packages(script: &Path) -> bool {
    script.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PACKAGES))
}

/// Builds the programs that the scripts use. Only the first call runs cargo, so that later calls need not wait while
/// another part has locked target/debug.
pub(super) fn build(root: &Path) -> Result<(), String> {
    static BUILT: OnceLock<Result<(), String>> = OnceLock::new();
    // The `scale_` scripts run `measure`.
    BUILT.get_or_init(|| build_with(root, &["--bin", "measure"])).clone()
}

/// Builds the programs and the additional `targets`, with the same features as `cargo test`. All targets are built in
/// one cargo call, because cargo enables the features of dev-dependencies only if the call includes an example.
fn build_with(root: &Path, targets: &[&str]) -> Result<(), String> {
    // Binaries are listed by name so that xtask is not rebuilt. `--workspace` selects the same features as the tests.
    const WORDS: &str = "build --locked --workspace --bin balancer --bin dht --bin faas --bin loadgen --bin scheduler \
                         --bin waves --example stand --example known_times --example shortener";
    run(cargo(root, &WORDS.split_whitespace().chain(targets.iter().copied()).collect::<Vec<_>>()))
}

/// Runs every script, continuing after failures.
fn all(scripts: Vec<Command>) -> Result<(), String> {
    let runs = scripts.into_iter().map(|script| TestRun::new(Output::Script, script)).collect();
    run_parallel(runs, processors())
}

/// Returns the command that runs the script `file` against the program `under_test`.
pub(super) fn script(root: &Path, python: &str, file: &Path, under_test: &str) -> Command {
    with(program(python), |command| {
        // Python would otherwise buffer its output, because it writes to a pipe.
        let variables = [("PYTHONDONTWRITEBYTECODE", "1"), ("PYTHONUNBUFFERED", "1")];
        command.arg(file).arg(root.join("target/debug").join(under_test)).envs(variables)
    })
}

/// Returns the command that starts a server and runs a client program against it.
pub(super) fn with_server(root: &Path, python: &str, words: &[String]) -> Command {
    let helper = root.join("scripts/clients/_beside.py");
    with(script(root, python, &helper, DHT), |command| command.args(words))
}

/// Installs the Node clients and their libraries under target/, and returns the command line of each.
fn node(root: &Path) -> Result<Vec<Vec<String>>, String> {
    let folder = root.join("target/node");
    install_node(&root.join("scripts/clients/node"), &folder)?;
    let word = |word: &str| match word.ends_with(".js") {
        true => folder.join(word).display().to_string(),
        false => word.to_owned(),
    };
    Ok(NODE.iter().map(|words| words.split(' ').map(word).collect()).collect())
}

/// Copies the files of the Node package `from` into `folder`, and installs its locked dependencies there.
pub(super) fn install_node(from: &Path, folder: &Path) -> Result<(), String> {
    let describe = |error: std::io::Error| format!("{}: {error}", from.display());
    std::fs::create_dir_all(folder).map_err(describe)?;
    for entry in std::fs::read_dir(from).map_err(describe)?.flatten().filter(|entry| entry.path().is_file()) {
        std::fs::copy(entry.path(), folder.join(entry.file_name())).map_err(describe)?;
    }
    let words = ["ci", "--silent", "--no-fund", "--no-audit"];
    run(with(program("npm"), |command| command.args(words).current_dir(folder)))
}

/// Fails if any needed program is missing. The error message gives the command that installs it.
pub(super) fn missing(needed: &[(&str, &str)]) -> Result<(), String> {
    // Debian puts these directories only in root's `PATH`.
    let for_root =
        |program: &str| ["/usr/sbin", "/sbin"].iter().any(|folder| Path::new(folder).join(program).exists());
    let missing = needed.iter().filter(|(program, _)| in_path(program).is_none() && !for_root(program));
    let missing: Vec<&str> = missing.map(|(_, package)| *package).collect();
    match missing.is_empty() {
        true => Ok(()),
        false => Err(format!("not installed: {0}; run apt-get install {0}", missing.join(" "))),
    }
}

/// Builds the Rust client, which is a separate workspace, and returns its path.
fn redis_rs(root: &Path) -> Result<String, String> {
    let target = root.join("target/redis_rs");
    let build = cargo(&root.join("scripts/clients/redis_rs"), &["build", "--locked", "--quiet"]);
    run(with(build, |command| command.env("CARGO_TARGET_DIR", &target)))?;
    Ok(target.join("debug/ringwise-clients-redis-rs").display().to_string())
}

/// Returns the test scripts, sorted. Files whose name begins with an underscore are helpers.
fn scripts(root: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = std::fs::read_dir(root.join("scripts/clients"));
    let entries = entries.map_err(|error| format!("scripts/clients: {error}"))?;
    let paths = entries.flatten().map(|entry| entry.path());
    let mut scripts: Vec<PathBuf> = paths.filter(|path| is_script(path)).collect();
    scripts.sort();
    Ok(scripts)
}

fn is_script(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(".py") && !name.starts_with('_') && !BY_HAND.iter().any(|begins| name.starts_with(begins))
}

/// Returns the program under test if the script is listed in [`LONG`].
fn long_program(path: &Path) -> Option<&'static str> {
    let name = path.file_name()?.to_str()?;
    LONG.iter().find(|(begins, _)| name.starts_with(begins)).map(|(_, program)| *program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_name_selects_the_program_under_test() {
        assert_eq!(long_program(Path::new("scripts/clients/faas_rest.py")), Some("faas"));
        assert_eq!(long_program(Path::new("scripts/clients/http_curl.py")), Some(DHT));
        assert_eq!(long_program(Path::new("scripts/clients/loadgen_servers.py")), Some("loadgen"));
        assert_eq!(long_program(Path::new("scripts/clients/nodes.py")), None);
    }
}
