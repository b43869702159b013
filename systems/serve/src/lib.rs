//! The names that release 0.1.2 made public in this crate, for programs that were written against it. Do not add to them.
//!
//! The programs themselves are in `systems/NAME/program`, and the code that they share is in `runtime/cli`.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod http;

/// Reads token files.
pub mod auth {
    pub use cli::security::auth::{Credentials, first_credentials, tokens};
}

/// The `balancer` program.
#[cfg(feature = "balancer")]
pub mod balancer {
    pub use ringwise_balancer::main;

    /// Removes the containers and networks that a balancer has left behind.
    pub mod container_cleanup {
        pub use ringwise_balancer::container_cleanup::{LABEL, Sweep};
    }
}

/// The `dht` program.
#[cfg(feature = "dht")]
pub mod dht {
    pub use ringwise_dht::main;

    /// `dht check`.
    pub mod check {
        pub use ringwise_dht::check::{Options, run};
    }

    /// `dht client`.
    pub mod client {
        pub use ringwise_dht::client::{Options, run, start_in_server};
    }

    /// Moves keys between servers.
    pub mod exchange {
        /// `dht export`.
        pub mod export {
            pub use ringwise_dht::exchange::export::{Options, run};
        }

        /// `dht import`.
        pub mod import {
            pub use ringwise_dht::exchange::import::{Options, run};
        }
    }

    /// The options for limits.
    pub mod limits {
        pub use ringwise_dht::limits::LimitOptions;
    }

    /// The file that lists static nodes.
    pub mod nodes_file {
        pub use ringwise_dht::nodes_file::{PLACEMENTS, own_id, read};
    }

    /// The options for static nodes.
    pub mod static_nodes {
        pub use ringwise_dht::static_nodes::{Options, This};
    }
}

/// Checks that the machine meets a program's requirements.
pub mod doctor {
    pub use cli::doctor::{Certificates, Start, before_start, show, show_with};
}

/// The subcommands of the `faas` program.
#[cfg(feature = "faas")]
pub mod faas {
    pub use ringwise_faas::CLIENTS;

    /// The part of `faas doctor` that checks the sandbox.
    pub mod restrictions {
        pub use ringwise_faas::restrictions::{finding, finding_for};
    }

    /// `faas serve` and `faas dispatcher`.
    pub mod serve {
        pub use ringwise_faas::serve::{Dispatcher, Serve, dispatch, serve};
    }

    /// `faas worker`.
    pub mod worker {
        pub use ringwise_faas::worker::{Python, Worker, work};
    }
}

/// The options for read-only tokens and failed logins.
pub mod login_options {
    pub use cli::security::login_options::LoginOptions;
}

/// Logging to standard error.
pub mod logs {
    pub use cli::process::logs::{Format, Level, announce, print, ready, say, want};
}

/// The options that all programs share, and their sources.
pub mod options {
    pub use cli::options::{Common, again, own_program, parse, parse_words, placed, random, run, usual_data};

    /// The text of `--version`: the version and, if known, the commit.
    pub const VERSION: &str = env!("RINGWISE_VERSION");
}

/// Binds listening ports and enforces authentication on them.
pub mod ports {
    pub use cli::network::ports::{Guard, MainPort, Ports, listed, no_port, tls_field};
}

/// The `scheduler` program.
#[cfg(feature = "scheduler")]
pub mod scheduler {
    pub use ringwise_scheduler::main;
}

/// Private directories in the shared temporary directory.
#[cfg(any(feature = "faas", feature = "scheduler", feature = "waves"))]
pub mod temporary {
    pub use cli::process::temporary::TemporaryFolder;
}

/// The TLS options that all programs share.
pub mod tls_options {
    pub use cli::security::tls_options::{AcceptOptions, ClientAuth, DialOptions};
}

/// Parsers for option values.
pub mod values {
    pub use cli::options::values::{
        Cores, address, bytes, cores, host, host_name, one_of, size, socket, span,
    };
}

#[cfg(feature = "waves")]
#[doc(hidden)]
pub mod waves_security {
    pub use ringwise_waves::security::{SecurityOptions, UnitOptions, listen_privately};
}
