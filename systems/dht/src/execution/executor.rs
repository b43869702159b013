//! Executes the requests of a transaction whose keys have been collected, and encodes the replies.
//!
//! An executor borrows only the data that it needs and not the engine, so that it can also run on a pool thread.

use crate::execution::exec::{self, EXEC_REPLY_MAX};
use crate::execution::ownership::check_served;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::script_host::Environment;
use crate::execution::transaction::{Purpose, Retry, Transaction, WatchedKeys};
use dht_data::commands::request::{self, Decoded, Request};
use dht_data::commands::row::{Handler, WRITE};
use dht_data::keyspace::Keyspace;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::reply::{Reply, ReplyTo};

/// The initial capacity of the vector for a request's words. It is large enough for the script calls that job queue libraries typically
/// send.
const USUAL_WORDS_MAX: usize = 32;

pub(super) struct Executor<'a> {
    pub(super) keyspace: Keyspace<'a>,
    pub(super) environment: Environment<'a>,
}

/// The reason why a script must start again, and the position of the script's request in the transaction.
pub(super) type Interrupted = (Retry, Mark);

impl Executor<'_> {
    /// Executes the atomic unit that begins at the transaction's position, which is one command or a whole EXEC. Appends its encoded
    /// replies, and returns the position of the next unit. If a script is interrupted, all changes of the unit are rolled back and an error
    /// is returned.
    pub(super) fn execute_next(
        &mut self,
        transaction: &Transaction,
        into: &mut Buffer,
    ) -> Result<Mark, Interrupted> {
        self.keyspace.scan_end = transaction.scan_end;
        self.keyspace.may_be_repeated = transaction.is_from_cluster_client;
        self.keyspace.port = transaction.extent.only();
        let start = into.end();
        if transaction.has_scripts() && self.environment.control.is_none() {
            self.keyspace.begin_undo();
        }
        let result = match &transaction.purpose {
            Purpose::Exec { reply_to, count, watched } => {
                self.exec(transaction, *reply_to, *count, watched, into)
            }
            _ => self.command(transaction, into),
        };
        if result.is_ok() {
            self.keyspace.commit();
        } else {
            self.keyspace.roll_back();
            into.truncate(start);
        }
        result
    }

    fn command(&mut self, transaction: &Transaction, into: &mut Buffer) -> Result<Mark, Interrupted> {
        let mut next = transaction.position;
        let mut words = Vec::with_capacity(USUAL_WORDS_MAX);
        let decoded = Decoded::next(&transaction.requests, &mut next, &mut words).expect("a request is left");
        let request = decoded.request(&words);
        self.show_to_monitors(&request, transaction);
        let is_read_of_run = matches!(transaction.purpose, Purpose::Run(..)) && !request.command.has(WRITE);
        let is_write = transaction.may_write() && !is_read_of_run;
        let header = Header { to: request.reply_to, kind: Kind::Reply, is_write };
        replies::write(header, into, |into| {
            match check_served(&request, &self.keyspace).and_then(|()| transaction.check_admission()) {
                Ok(()) => self.execute(&request, transaction, usize::MAX, into),
                Err(error) => {
                    self.environment.stats.error(&error);
                    let _ = Reply::write(into, header.to.format, |_| Err(error));
                    Ok(())
                }
            }
        })
        .map_err(|retry| (retry, transaction.position))?;
        Ok(next)
    }

    fn exec(
        &mut self,
        transaction: &Transaction,
        to: ReplyTo,
        count: usize,
        watched: &WatchedKeys,
        into: &mut Buffer,
    ) -> Result<Mark, Interrupted> {
        let header = |kind| Header { to, kind, is_write: transaction.may_write() };
        let first_kind = if transaction.has_server_commands { Kind::BeginExec } else { Kind::Reply };
        let mut entry = replies::begin(header(first_kind), into);
        self.keyspace.client = to.conn.to_bits();
        let mut admission = transaction.check_admission();
        if !self.keyspace.serves_all_slots() {
            request::for_each(&transaction.requests, |request| {
                if let Err(error) = check_served(request, &self.keyspace) {
                    admission = Err(error);
                }
            });
        }
        let mut is_allowed = false;
        let opening = Reply::write(into, to.format, |reply| {
            is_allowed = exec::open(count, watched, admission, &mut self.keyspace, reply)?;
            Ok(())
        });
        opening.err().inspect(|error| self.environment.stats.error(error));
        let length_max = into.charged_len() + EXEC_REPLY_MAX;
        let (mut position, mut next) = (Mark::default(), Mark::default());
        let mut words = Vec::new();
        while is_allowed && let Some(decoded) = Decoded::next(&transaction.requests, &mut next, &mut words) {
            let request = Request { reply_to: to, ..decoded.request(&words) };
            self.show_to_monitors(&request, transaction);
            if matches!(request.command.handler, Handler::Server(_) | Handler::Container) {
                replies::finish(entry, into);
                entry = replies::begin(header(Kind::ContinueExec), into);
            } else {
                self.execute(&request, transaction, length_max, into).map_err(|retry| (retry, position))?;
            }
            position = next;
            words.clear();
        }
        replies::finish(entry, into);
        if let Some(monitored) = &transaction.monitored {
            monitored.show_exec(&mut self.keyspace);
        }
        if transaction.has_server_commands {
            replies::write(header(Kind::Unblock), into, |_| ());
        }
        Ok(transaction.requests.end())
    }

    #[inline]
    fn show_to_monitors(&mut self, request: &Request<'_>, transaction: &Transaction) {
        if let Some(monitored) = &transaction.monitored {
            monitored.show(request, self.environment.names, self.environment.limits, &mut self.keyspace);
        }
    }

    fn execute(
        &mut self,
        request: &Request<'_>,
        transaction: &Transaction,
        length_max: usize,
        into: &mut Buffer,
    ) -> Result<(), Retry> {
        let Self { keyspace, environment } = self;
        environment.stats.work_for_core(request, transaction.home);
        let result = match request.command.handler {
            Handler::Script(name) => environment.run_script(request, name, keyspace, into)?,
            _ => exec::execute_one(
                request,
                environment.limits,
                keyspace,
                request.reply_to.format,
                length_max,
                into,
            ),
        };
        result.err().inspect(|error| environment.stats.failed(request.command, error));
        Ok(())
    }
}
