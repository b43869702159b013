//! The ACL commands that need the connection or the process, and CONFIG SET requirepass. Pool threads read and write the ACL file.

use super::DhtCore;
use crate::clients::session::Session;
use crate::execution::transaction::Transaction;
use crate::message::DhtContext;
use dht_data::acl::file;
use dht_data::acl::user::{DEFAULT, PasswordHash, hexadecimal};
use dht_data::commands::acl_rules::rule_context;
use dht_data::commands::args::Args;
use dht_data::commands::describe::list_category;
use dht_data::commands::permissions;
use dht_data::commands::request::Request;
use dht_data::commands::server_command::{AclCommand, Query, ReplyMode};
use dht_data::commands::table::{self, COMMANDS, id_of};
use dht_data::config::access_control::AclFile;
use dht_data::config::parameters::ConfigChange;
use dht_data::protocol::errors::{Result, shown};
use dht_data::protocol::reply::ReplyTo;
use machine::{Parcel, Ticket, Work};

/// The ticket of the work that reads or writes the ACL file.
pub(super) const ACL_FILE_WORK: Ticket = Ticket(2);

const SET_USER: usize = id_of("acl|setuser");
const REPLACE_USERS: usize = id_of("acl-replace");

const NO_FILE: &str =
    "ERR This Redis instance is not configured to use an ACL file. Start it with --aclfile FILE.";

/// The outcome of the work on the ACL file. After ACL LOAD, it contains the text of the file.
type FileResult = core::result::Result<Option<String>, String>;

impl DhtCore {
    pub(super) fn execute_acl_command(
        &mut self,
        session: &mut Session,
        command: AclCommand<'_>,
        cx: &mut impl DhtContext,
    ) -> Result {
        match command {
            AclCommand::WhoAmI => {
                let user = session.info.user.clone();
                self.reply_resp(session, |writer| writer.bulk(user.name.as_bytes()))
            }
            AclCommand::DryRun(args) => self.dry_run(session, args),
            AclCommand::Categories(wanted) => {
                let names = list_category(wanted)?;
                self.reply_resp(session, |writer| {
                    writer.array(names.len());
                    names.iter().for_each(|name| writer.bulk(name.as_bytes()));
                })
            }
            AclCommand::GeneratePassword { digits } => {
                let bytes =
                    (self.acl.random)().ok_or("ERR this server has no source of secure random numbers")?;
                self.reply_resp(session, |writer| writer.bulk(&hexadecimal(&bytes).as_bytes()[..digits]))
            }
            AclCommand::Load => self.use_acl_file(session, |file| (file.read)(&file.path).map(Some), cx),
            AclCommand::Save => {
                let users = self.engine.common.users.clone();
                let now = cx.now();
                let save = move |file: &AclFile| {
                    file.save(now, &file::write(&users, rule_context(false))?).map(|()| None)
                };
                self.use_acl_file(session, save, cx)
            }
        }
    }

    /// `ACL DRYRUN user command [argument …]`.
    fn dry_run(&mut self, session: &mut Session, args: Args<'_>) -> Result {
        let not_found = |kind, index| format!("ERR {kind} '{}' not found", shown(args.at(index)));
        let user = self.engine.common.users.get(args.at(1)).ok_or_else(|| not_found("User", 1))?;
        let words = &args.words[2..];
        let resolved = self.engine.names.find(words[0]).map(|command| table::resolve(command, words));
        let known =
            resolved.filter(|row| !row.as_ref().is_err_and(|error| error.text().starts_with("ERR unknown")));
        let decision = permissions::check(user, known.ok_or_else(|| not_found("Command", 2))??, words);
        self.reply_resp(session, |writer| match decision {
            Ok(()) => writer.ok(),
            Err(denial) => writer.bulk(&denial.explanation()),
        })
    }

    fn use_acl_file(
        &mut self,
        session: &mut Session,
        work: impl FnOnce(&AclFile) -> FileResult + Send + 'static,
        cx: &mut impl DhtContext,
    ) -> Result {
        let file = self.acl.file.clone().ok_or(NO_FILE)?;
        let reply_to = session.reserve_reply();
        session.is_at_barrier = true;
        let run = move || {
            let result: FileResult = work(&file).map_err(|why| format!("ERR {}: {why}", file.path.display()));
            Parcel::new((reply_to, result), 0)
        };
        cx.run_blocking(ACL_FILE_WORK, Work::new(run));
        Ok(())
    }

    pub(super) fn on_acl_file_work_done(&mut self, result: Parcel, cx: &mut impl DhtContext) {
        let (reply_to, result): (ReplyTo, FileResult) =
            result.open().expect("the work returns its client and its result");
        let Ok(Some(text)) = result else {
            return self.clients.reply_late(reply_to, |reply| Ok(result.map(|_| reply.ok())?), cx);
        };
        if let Some(mut session) = self.clients.take(reply_to.conn) {
            self.submit_shard_change(&mut session, REPLACE_USERS, &[b"", text.as_bytes()], reply_to);
            self.clients.release(session, cx);
        }
    }

    /// Executes a CONFIG SET that includes `requirepass`. An empty password lets clients use the default user without a password.
    pub(super) fn set_default_password(
        &mut self,
        session: &mut Session,
        password: &[u8],
        other_changes: Vec<ConfigChange>,
        cx: &mut impl DhtContext,
    ) -> Result {
        if !other_changes.is_empty() {
            if self.replication.is_some() {
                return Err(
                    "ERR requirepass applies to all nodes, so it must be set by a CONFIG SET of its own"
                        .into(),
                );
            }
            let mode = core::mem::replace(&mut session.reply_mode, ReplyMode::Off);
            let result = self.query_every_core(session, Query::Configure(other_changes), cx);
            session.reply_mode = mode;
            result?;
        }
        let hash = format!("#{}", hexadecimal(&PasswordHash::of(password).0));
        let rule = if password.is_empty() { "nopass" } else { &hash };
        let reply_to = session.reserve_reply();
        self.submit_shard_change(
            session,
            SET_USER,
            &["acl", "setuser", DEFAULT, "resetpass", rule].map(str::as_bytes),
            reply_to,
        );
        Ok(())
    }

    /// Executes a command that changes the users or the stored settings.
    pub(super) fn submit_shard_change(
        &mut self,
        session: &mut Session,
        command: usize,
        words: &[&[u8]],
        reply_to: ReplyTo,
    ) {
        let request = Request::internal(&COMMANDS[command], words, reply_to);
        // The client's next request must wait for this change. `submit` blocks the client, but if this command is part of an EXEC, the end
        // of the EXEC unblocks it too early. `is_at_barrier` holds back the next request until all replies have arrived.
        session.is_at_barrier = true;
        self.submit(session, Transaction::for_command(&request, self.shard.core, self.engine.router(None)));
    }

    /// Warns if the users in the replicated data differ from the users in the configuration. The replicated users take precedence, which
    /// would surprise an operator who has just edited the configuration. Call this function after recovery.
    pub(super) fn warn_of_overridden_users(&self) {
        const NAMES_MAX: usize = 10;
        let (Some(store), Some(warn), 0) = (self.engine.stores.first(), self.config.warn, self.shard.core.0)
        else {
            return;
        };
        let names: Vec<&str> = store.users.overridden().take(NAMES_MAX).map(|user| &*user.name).collect();
        if !names.is_empty() {
            warn(&format!(
                "the cluster's stored rules override the configuration of these users: {}; change the rules with ACL SETUSER or ACL LOAD",
                names.join(", ")
            ));
        }
    }
}
