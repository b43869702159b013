//! Runs job queues, rate limiters and other frameworks against `dht`, each against a server of its own.
//!
//! The tests are in scripts/clients/frameworks/, and their packages are installed under target/frameworks/. All tests
//! run at once, because they mostly wait.

use super::clients;
use super::test_run::{Output, TestRun, run_parallel};
use std::path::Path;
use xtask::command::with;

const FOLDER: &str = "scripts/clients/frameworks";

/// The Python tests, grouped by their requirements file and the directory of their environment.
const PYTHON: &[(&str, &str, &[&str])] = &[
    (
        "requirements.txt",
        "frameworks/python",
        &[
            "celery_cutover.py",
            "celery_jobs.py",
            "channels_layers.py",
            "django_cache.py",
            "dramatiq_jobs.py",
            "huey_jobs.py",
            "redis_py.py",
            "rq_jobs.py",
            "sidekiq_jobs.py",
        ],
    ),
    ("requirements-redis5.txt", "frameworks/python-redis5", &["arq_jobs.py", "flask_limits.py"]),
];

const NODE: &[&str] = &["bullmq_jobs.js", "rate_limiter.js", "socket_io.js"];

/// The programs that the tests need, each with its Debian package.
const NEEDED: &[(&str, &str)] = &[("node", "nodejs"), ("npm", "npm"), ("sidekiq", "ruby-sidekiq")];

pub(super) fn check(root: &Path) -> Result<(), String> {
    clients::missing(NEEDED)?;
    clients::build(root)?;
    let (folder, node) = (root.join(FOLDER), root.join("target/frameworks/node"));
    clients::install_node(&folder, &node)?;
    let mut tests: Vec<_> = NODE.iter().map(|file| ("node".to_owned(), file)).collect();
    for (requirements, environment, files) in PYTHON {
        let packages = std::fs::read_to_string(folder.join(requirements));
        let packages = packages.map_err(|error| format!("{FOLDER}/{requirements}: {error}"))?;
        let python = xtask::venv::ensure(root, environment, &packages)?;
        tests.extend(files.iter().map(|file| (python.clone(), file)));
    }
    let search_paths =
        [("NODE_PATH", node.join("node_modules")), ("PYTHONPATH", root.join("scripts/clients"))];
    let runs = tests.into_iter().map(|(interpreter, file)| {
        let words = [interpreter, folder.join(file).display().to_string()];
        let command = clients::with_server(root, "python3", &words);
        TestRun::new(Output::Script, with(command, |command| command.envs(search_paths.clone())))
    });
    // This test starts three replicated nodes itself.
    let failover = clients::script(root, "python3", &folder.join("failover.py"), "dht");
    let runs: Vec<_> = runs.chain([TestRun::new(Output::Script, failover)]).collect();
    let at_a_time = runs.len();
    run_parallel(runs, at_a_time)
}
