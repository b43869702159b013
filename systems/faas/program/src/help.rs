//! The layout of `-h` and `--help`.

use cli::options::{Help, Page};

pub(super) const HELP: Help = Help {
    examples: &[
        "faas serve --workers 4",
        "faas serve --mode pull --listen 0.0.0.0 --auth-file tokens",
        "faas worker --auth-file tokens 4 tcp://10.0.0.1:5555",
        "faas dispatcher --store redis://10.0.0.1:6379 --workers 4",
        "faas schedules list shop --auth-file tokens",
        "faas schedules set shop nightly --task shop.report --cron @daily",
        "faas schedules pause shop nightly",
        "faas schedules resume shop nightly",
        "faas schedules reset shop nightly",
        "faas schedules delete shop nightly",
        "faas doctor --python python3 --preload numpy",
    ],
    pages: &[
        Page {
            commands: "serve dispatcher",
            common: "port listen mode workers dispatch-port data store python allow-network auth-file tls-cert config",
            headings: &[
                ("Local workers", "preload pythonpath mount label worker-args allow-unrestricted"),
                ("Tasks", "task-timeout slow-task-time max-attempts result-ttl heartbeat-timeout"),
                ("Limits", "tasks-max bytes-max body-max batch-max results-max functions-max data-*"),
                ("Shared store", "store-* no-dispatcher metrics-port"),
                (
                    "API compatibility",
                    "api-profile created-status unknown-status pending-status failure-as completed-word",
                ),
            ],
        },
        Page {
            commands: "worker",
            common: "pull push app label queues python preload slot-memory-mib mount allow-network auth-file config",
            headings: &[
                ("Slots", "pythonpath max-tasks-per-child slot-* data-cache-mib"),
                ("Sandbox", "hide allow-unrestricted"),
            ],
        },
        Page { commands: "doctor", common: "python preload pythonpath config", headings: &[] },
    ],
    notes: &[
        (
            "serve dispatcher",
            "data",
            " [default: `$XDG_STATE_HOME/ringwise/faas` or ~/.local/state/ringwise/faas]",
        ),
        ("serve dispatcher", "insecure-open", ". Every client then has full access"),
        ("serve dispatcher", "max-failed-logins", ". Each core counts separately"),
    ],
};
