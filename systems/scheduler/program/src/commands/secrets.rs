//! `scheduler secrets` and `scheduler webhook`. Values are read from standard input or a file, because every user of a
//! machine can see a command line.

use super::report::note;
use super::{Server, text_file};
use clap::{Args, Subcommand};
use cli::process::logs::print;
use reactor::ExitError;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use serde_json::json;
use std::io::{IsTerminal as _, stdin};
use std::path::PathBuf;
use web::client::{ClientRequest, percent_encode};

const WEBHOOK: &str = "/api/v1/webhook";

#[derive(Subcommand)]
pub(crate) enum Secrets {
    /// Store or replace a secret. Its value is read from standard input or from --file
    Set {
        /// Name of the secret, which is also the name of its environment variable
        name: String,
        /// Receives a value that is wrongly given on the command line. Without this argument, the usage error would print that value
        #[arg(hide = true)]
        value: Vec<String>,
        #[command(flatten)]
        source: Source,
    },
    /// List the names of the secrets
    List {
        #[command(flatten)]
        server: Server,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Remove a secret. Jobs that use this secret can no longer start
    Remove {
        /// Name of the secret
        name: String,
        #[command(flatten)]
        server: Server,
    },
}

#[derive(Subcommand)]
pub(crate) enum Webhook {
    /// Set the URL that is notified of failed jobs and missed runs
    Set {
        /// The URL [default: read from standard input or --file, which keeps the URL out of the process list]
        #[arg(conflicts_with = "file")]
        url: Option<String>,
        #[command(flatten)]
        source: Source,
    },
    /// Show whether the URL is set, and count the notifications of all webhooks
    Status(Server),
    /// Queue a test notification
    Test(Server),
    /// Remove the URL, and drop its undelivered notifications
    Remove(Server),
}

#[derive(Args)]
pub(crate) struct Source {
    /// File with the value; - for standard input. One trailing newline is removed
    #[arg(long, default_value = "-", value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    server: Server,
}

impl Source {
    fn read(&self) -> Result<String, ExitError> {
        let is_typed = self.file.as_os_str() == "-" && stdin().is_terminal();
        let text = if is_typed { prompt()? } else { text_file::read_exact(&self.file)? };
        Ok(text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(&text).to_owned())
    }
}

/// Reads one line from the terminal without echoing it.
fn prompt() -> Result<String, ExitError> {
    let set_mode = |mode: &Termios| tcsetattr(stdin(), OptionalActions::Now, mode);
    let hide_input = |usual: Termios| {
        let mut hidden = usual.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        set_mode(&hidden).map(|()| usual)
    };
    let usual = tcgetattr(stdin())
        .and_then(hide_input)
        .map_err(|_| ExitError::misuse("cannot hide what you type: use a pipe or --file"))?;
    note("type the value and press Enter; it is not shown");
    let line = stdin().lines().next().transpose();
    let _ = set_mode(&usual);
    line.map(Option::unwrap_or_default).map_err(|error| ExitError::misuse(format!("standard input: {error}")))
}

pub(crate) fn secrets(command: &Secrets) -> Result<(), ExitError> {
    let path = |name: &str| format!("/api/v1/secrets/{}", percent_encode(name));
    match command {
        Secrets::Set { name, value, .. } if name.contains('=') || !value.is_empty() => {
            return Err(ExitError::misuse(
                "other users can see a command line, so the value is read from standard input or --file: \
                 scheduler secrets set NAME < FILE",
            ));
        }
        Secrets::Set { name, source, .. } => {
            source.server.json(ClientRequest::put(path(name)).json(&json!({ "value": source.read()? })))?;
            print(&format!("{name} is set\n"));
        }
        Secrets::Remove { name, server } => {
            server.json(ClientRequest::delete(path(name)))?;
            print(&format!("{name} is removed\n"));
        }
        Secrets::List { server, json: true } => print(&format!("{:#}\n", server.get("/api/v1/secrets")?)),
        Secrets::List { server, json: false } => {
            let all = server.get("/api/v1/secrets")?;
            print("UPDATED UTC       NAME\n");
            for secret in all["secrets"].as_array().into_iter().flatten() {
                let updated = wire::http::timestamp(secret["updated_ms"].as_u64().unwrap_or_default());
                print(&format!(
                    "{}  {}\n",
                    updated[..16].replace('T', " "),
                    secret["name"].as_str().unwrap_or_default()
                ));
                secret["problem"].as_str().into_iter().for_each(note);
            }
        }
    }
    Ok(())
}

pub(crate) fn webhook(command: &Webhook) -> Result<(), ExitError> {
    match command {
        Webhook::Set { url, source } => {
            let url = url.clone().map_or_else(|| source.read(), Ok)?;
            source.server.json(ClientRequest::put(WEBHOOK).json(&json!({ "url": url })))?;
            print("the default webhook is set\n");
        }
        Webhook::Status(server) => {
            let status = server.get(WEBHOOK)?;
            let state = status["problem"].as_str().unwrap_or("the default webhook is set");
            let counts = ["pending", "delivered", "dropped"].map(|name| format!("{} {name}", status[name]));
            print(&format!("{state}\nnotifications: {}\n", counts.join(", ")));
        }
        Webhook::Test(server) => {
            server.json(ClientRequest::post(format!("{WEBHOOK}/test")))?;
            print("a test notification is queued; `scheduler logs` shows its delivery\n");
        }
        Webhook::Remove(server) => {
            server.json(ClientRequest::delete(WEBHOOK))?;
            print("the default webhook is removed\n");
        }
    }
    Ok(())
}
