//! The layout of `-h` and `--help`.

use manual::{Help, Page};

pub(crate) const HELP: Help = Help {
    examples: &[
        "loadgen run redis://127.0.0.1:6379 --connections 100 --duration 30s",
        "loadgen run http://127.0.0.1:8080/ --rate 5k --out results",
        "loadgen saturate redis://127.0.0.1:6379 --slo p99=1ms",
        "loadgen scenario load.toml --out results",
        "loadgen sweep redis://127.0.0.1:6379 --rates 10k,20k,40k --out results",
        "loadgen compare before after --at-least 5",
        "loadgen agent --listen 0.0.0.0:7300 --key-file key",
        "loadgen append redis://127.0.0.1:6379,127.0.0.1:6380 --duration 1m",
        "loadgen check history",
        "loadgen report results",
        "loadgen doctor --connections 50k",
    ],
    pages: &[
        Page {
            commands: "run",
            common: "connections rate duration warm-up requests pipeline keys value-size mix header body out json",
            headings: &[
                ("Load", "think-time ramp arrival timeout reconnect seed"),
                ("Keys and values", "key-choice key-size no-preload no-check"),
                ("Redis", "command preload-command script replay speed unordered"),
                ("HTTP", "method body-file urls http2 follow-redirects compressed expect-*"),
                ("Results", "fail-if strict metric events history git-commit"),
                ("Credentials", "password-* header-*"),
                ("Generator", "cores agents key-file source spin no-rx-timestamps"),
            ],
        },
        Page {
            commands: "append",
            common: "connections rate duration sentinel history json",
            headings: &[
                ("Transactions", "requests keys appends-per-key commands seed"),
                ("Failovers", "timeout final-timeout outage"),
                ("Credentials", "password-* sentinel-*"),
            ],
        },
    ],
    notes: &[],
};
