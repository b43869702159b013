//! The layout of `-h` and `--help`.

use cli::options::{Help, Page};

pub(super) const HELP: Help = Help {
    examples: &[
        "balancer serve --port 8080 --replica-address 10.0.0.1:8000,10.0.0.2:8000",
        "balancer serve --config balancer.toml",
        "balancer deploy shop --config balancer.toml",
        "balancer serve --files public --compress",
        "balancer deploy shop --canary 10%",
        "balancer restart shop",
        "balancer promote shop",
        "balancer abort shop",
        "balancer rollback shop",
        "balancer reload --config balancer.toml",
        "balancer scale shop 4",
        "balancer status shop",
        "balancer logs shop --follow",
        "balancer replica --port 8000 --id 1",
        "balancer sweep",
        "balancer check balancer.toml --url https://example.com/admin",
        "balancer doctor --config balancer.toml",
    ],
    pages: &[
        Page {
            commands: "serve",
            common: "config port listen replica-command replicas replica-address health-path files tls-cert acme-email access-log \
                     auth-file",
            headings: &[
                (
                    "Replicas",
                    "driver replica-* start-batch stop-signal resolve-interval fastcgi-* state-directory hide-keys",
                ),
                ("Balancing", "ring key load-factor slow-start cookie-* slots512-pair"),
                ("Health checks", "health-* max-fail restart-after eject-*"),
                ("HTTPS", "https-redirect acme-* http2"),
                ("Static files", "index fallback file-* dotfiles link-targets"),
                (
                    "Requests and responses",
                    "redirect rewrite-redirects request-header response-header compress* error-page html-errors request-id \
                     trusted-proxy client-ip-from x-forwarded forwarded via",
                ),
                ("Admitting clients", "allow deny basic-auth-file forward-auth* rate-limit* maintenance*"),
                (
                    "Limits and buffers",
                    "body-max head-max headers-max request-buffering response-buffering buffer-*",
                ),
                (
                    "Timeouts",
                    "response-timeout connect-timeout queue-timeout idle-timeout head-timeout body-timeout start-timeout \
                     stop-timeout websocket-drain-timeout",
                ),
                ("Access log", "access-log-*"),
                ("Docker", "docker-image docker-*"),
                ("Administration", "admin-* control-on-traffic-port include allow-no-sites"),
            ],
        },
        Page { commands: "doctor", common: "config tls-*", headings: &[] },
    ],
    notes: &[
        ("serve", "data", ". It is the default of --state-directory"),
        (
            "serve",
            "insecure-open",
            ". Control requests from other machines (/add, /rm, /kill, /reload) are still refused",
        ),
    ],
};
