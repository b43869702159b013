//! The layout of `-h` and `--help`.

use cli::options::{Help, Page};

const SERVERS: &str = "serve cron up node log client";

const JOBS: (&str, &str) =
    ("Jobs", "cpu memory-mb label job-user token-secret allow-unrestricted worker-timeout");
const NOTIFICATIONS: (&str, &str) = ("Notifications", "sendmail webhook-ca");
const STORAGE: (&str, &str) = ("Storage", "result-ttl kept-output-max snapshot-every");
const LINKS: (&str, &str) = ("Links between nodes", "key-file rejoin link-port tls-links tls-cluster-*");
const TESTING: (&str, &str) = ("Testing", "crash");

pub(super) const HELP: Help = Help {
    examples: &[
        "scheduler serve",
        "scheduler submit --wait report.py",
        "scheduler apply jobs.toml",
        "scheduler serve --data jobs --listen 0.0.0.0 --auth-file tokens",
        "scheduler submit --retries 3 --memory-mb 2gb train.py",
        "scheduler install --from-crontab --dry-run",
        "scheduler uninstall --dry-run",
        "scheduler status --check",
        "scheduler cron /etc/jobs.crontab",
        "scheduler up --workers 3 --data jobs",
        "scheduler start",
        "scheduler node --join 10.0.0.1:3002 --data node --key-file key --auth-file tokens",
        "scheduler log --join 10.0.0.1:3002 --data log --key-file key --auth-file tokens",
        "scheduler client --nodes 10.0.0.1:3002,10.0.0.2:3002 --auth-file tokens",
        "scheduler import-crontab my.crontab --timezone Europe/Berlin",
        "scheduler definitions show jobs",
        "scheduler schedules pause backup",
        "scheduler run backup --wait",
        "scheduler runs --state failed",
        "scheduler list --state failed --since 12h",
        "scheduler result backup --follow",
        "scheduler fetch report --to results",
        "scheduler show backup",
        "scheduler cancel backup",
        "scheduler retry backup --wait",
        "scheduler nodes add 10.0.0.4:3002 --wait",
        "scheduler nodes remove 10.0.0.2:3002",
        "scheduler nodes replace 10.0.0.2:3002 10.0.0.4:3002",
        "scheduler secrets set API_TOKEN --file token.txt",
        "scheduler secrets list",
        "scheduler secrets remove API_TOKEN",
        "scheduler webhook set https://example.com/alerts",
        "scheduler webhook status",
        "scheduler webhook test",
        "scheduler webhook remove",
        "scheduler logs backup --follow",
        "scheduler backup saved",
        "scheduler restore saved",
        "scheduler doctor --config scheduler.toml",
    ],
    pages: &[
        Page {
            commands: "serve client",
            common: "port listen nodes data cpu memory-mb auth-file tls-cert config",
            headings: &[JOBS, NOTIFICATIONS, STORAGE, LINKS, TESTING],
        },
        Page {
            commands: "cron",
            common: "test overlapping passthrough-logs finish-jobs signal-jobs drain-timeout port listen data config",
            headings: &[JOBS, NOTIFICATIONS, STORAGE, LINKS, TESTING],
        },
        Page {
            commands: "up",
            common: "workers port listen data cpu memory-mb auth-file tls-cert config",
            headings: &[
                ("Nodes", "node-* log-port restart-after no-restart"),
                JOBS,
                NOTIFICATIONS,
                STORAGE,
                TESTING,
            ],
        },
        Page {
            commands: "node log",
            common: "join id cluster port listen advertise data key-file auth-file config",
            headings: &[JOBS, NOTIFICATIONS, STORAGE, LINKS, TESTING],
        },
        Page {
            commands: "submit",
            common: "wait name timeout retries cpu memory-mb env after server auth-file",
            headings: &[
                ("Program", "interpreter directory private-directory stdin secret"),
                ("Files", "input output keep-output"),
                ("Scheduling", "array after-any label soft-limits key"),
                ("Failures", "retry-delay at-most-once grace notify"),
            ],
        },
        Page { commands: "doctor", common: "config tls-*", headings: &[] },
    ],
    notes: &[
        (
            "serve up",
            "data",
            " [default: a directory under `$XDG_STATE_HOME/ringwise` or ~/.local/state/ringwise]",
        ),
        ("cron", "data", " [default: a temporary directory]"),
        ("client", "data", ", of which the front end has none"),
        (SERVERS, "insecure-open", ". Every client then has full access"),
        (SERVERS, "max-failed-logins", ". Each core counts separately"),
    ],
};
