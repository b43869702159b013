//! The layout of `-h` and `--help`.

use cli::options::{Help, Page};

pub(super) const HELP: Help = Help {
    examples: &[
        "waves up --family grid --units 16",
        "waves generate --family ring --units 8 --seed 1",
        "waves compare --family grid --units 64 --svg rounds.svg",
        "waves up --topology topology.json --balancer diffusion",
        "waves doctor",
    ],
    pages: &[
        Page {
            commands: "up",
            common: "family units topology balancer processes port listen auth-file config",
            headings: &[
                ("Units", "settings seed cpu"),
                ("Waves", "edge-timeout wave-max receiver-hosts origins"),
                ("Other ports", "page-port unit-ports"),
            ],
        },
        Page { commands: "doctor", common: "config tls-*", headings: &[] },
    ],
    notes: &[
        ("up", "data", ", of which this program has none"),
        ("up", "insecure-open", ". Every client then has full access"),
        ("up", "max-failed-logins", ". Each core counts separately"),
    ],
};
