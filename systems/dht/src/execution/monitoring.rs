//! Prepares the lines that MONITOR shows for the requests of clients.
//!
//! Most requests are shown when they are read. Scripts and the commands of an EXEC are shown by the core that executes them, so that the
//! commands of a script directly follow its own line. Those lines are events of the journal, and are discarded if a script starts again.

use dht_data::commands::names::CommandNames;
use dht_data::commands::request::Request;
use dht_data::config::Limits;
use dht_data::keyspace::Keyspace;
use std::borrow::Cow;

/// Marks a transaction whose requests have not been shown yet.
#[derive(Debug)]
pub(crate) struct Monitored {
    /// The client's address.
    pub(crate) source: String,
    /// The database that is selected at the end of an EXEC, and the name of that command as the client wrote it.
    pub(crate) exec: Option<(u8, Box<[u8]>)>,
}

impl Monitored {
    #[cold]
    pub(super) fn show(
        &self,
        request: &Request<'_>,
        names: &CommandNames,
        limits: &Limits,
        keyspace: &mut Keyspace<'_>,
    ) {
        if let Some(Line { database, words }) = Line::of(request, names, limits) {
            let now = keyspace.now;
            keyspace.events().monitor(now, database, &self.source, &words);
        }
    }

    #[cold]
    pub(super) fn show_exec(&self, keyspace: &mut Keyspace<'_>) {
        if let Some((database, name)) = &self.exec {
            let now = keyspace.now;
            keyspace.events().monitor(now, *database, &self.source, &[name]);
        }
    }
}

pub(super) struct Line<'r> {
    pub(super) database: u8,
    pub(super) words: Cow<'r, [&'r [u8]]>,
}

impl<'r> Line<'r> {
    /// Returns `None` if monitors do not see the command.
    pub(super) fn of(request: &Request<'r>, names: &'r CommandNames, limits: &Limits) -> Option<Self> {
        // As in Redis, the line of a SELECT shows the new database.
        let selected =
            (request.command.name == "select").then(|| request.args(limits, None).database(1).ok());
        // Credentials are recognized by the original name of their command.
        let original = names.renamed.original(request.words[0]);
        request.command.is_shown_to_monitors().then(|| Self {
            database: selected.flatten().unwrap_or(request.database),
            words: original
                .map_or(request.words.into(), |name| [&[name], &request.words[1..]].concat().into()),
        })
    }
}
