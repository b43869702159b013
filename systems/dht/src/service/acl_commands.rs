//! The ACL commands that need the connection or the process. Pool threads read and write the ACL file.

use super::node::Node;
use super::submission::submit_shard_change;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::message::DhtContext;
use data_encoding::HEXLOWER;
use dht_data::acl::file;
use dht_data::commands::acl_rules::rule_context;
use dht_data::commands::args::Args;
use dht_data::commands::describe::list_category;
use dht_data::commands::permissions;
use dht_data::commands::server_command::AclCommand;
use dht_data::commands::table::{self, id_of};
use dht_data::config::access_control::AclFile;
use dht_data::protocol::errors::{Result, shown};
use dht_data::protocol::reply::ReplyTo;
use machine::{Parcel, Ticket, Work};

/// The ticket of the work that reads or writes the ACL file.
pub(super) const ACL_FILE_WORK: Ticket = Ticket(2);

const REPLACE_USERS: usize = id_of("acl-replace");

const NO_FILE: &str =
    "ERR This Redis instance is not configured to use an ACL file. Start it with --aclfile FILE.";

/// The outcome of the work on the ACL file. After ACL LOAD, it contains the text of the file.
type FileResult = core::result::Result<Option<String>, String>;

pub(super) fn execute(
    session: &mut Session,
    command: AclCommand<'_>,
    clients: &mut Clients,
    engine: &Engine,
    node: &Node,
    cx: &mut impl DhtContext,
) -> Result {
    match command {
        AclCommand::WhoAmI => {
            let user = session.info.user.clone();
            clients.reply_resp(session, |writer| writer.bulk(user.name.as_bytes()))
        }
        AclCommand::DryRun(args) => dry_run(session, args, clients, engine),
        AclCommand::Categories(wanted) => {
            let names = list_category(wanted)?;
            clients.reply_resp(session, |writer| {
                writer.array(names.len());
                names.iter().for_each(|name| writer.bulk(name.as_bytes()));
            })
        }
        AclCommand::GeneratePassword { digits } => {
            let bytes =
                (node.config.acl.random)().ok_or("ERR this server has no source of secure random numbers")?;
            clients.reply_resp(session, |writer| writer.bulk(&HEXLOWER.encode(&bytes).as_bytes()[..digits]))
        }
        AclCommand::Load => use_acl_file(session, |file| (file.read)(&file.path).map(Some), node, cx),
        AclCommand::Save => {
            let users = engine.common.users.clone();
            let now = cx.now();
            let save = move |file: &AclFile| {
                file.save(now, &file::write(&users, rule_context(false))?).map(|()| None)
            };
            use_acl_file(session, save, node, cx)
        }
    }
}

/// `ACL DRYRUN user command [argument …]`.
fn dry_run(session: &mut Session, args: Args<'_>, clients: &mut Clients, engine: &Engine) -> Result {
    let not_found = |kind, index| format!("ERR {kind} '{}' not found", shown(args.at(index)));
    let user = engine.common.users.get(args.at(1)).ok_or_else(|| not_found("User", 1))?;
    let words = &args.words[2..];
    let known = engine.names.find(words[0]).filter(|command| table::row_of(command, words).is_some());
    let command = table::resolve(known.ok_or_else(|| not_found("Command", 2))?, words)?;
    let decision = permissions::check(user, command, words);
    clients.reply_resp(session, |writer| match decision {
        Ok(()) => writer.ok(),
        Err(denial) => writer.bulk(&denial.explanation()),
    })
}

fn use_acl_file(
    session: &mut Session,
    work: impl FnOnce(&AclFile) -> FileResult + Send + 'static,
    node: &Node,
    cx: &mut impl DhtContext,
) -> Result {
    let file = node.config.acl.file.clone().ok_or(NO_FILE)?;
    let reply_to = session.reserve_reply();
    session.held.at_barrier = true;
    let run = move || {
        let result: FileResult = work(&file).map_err(|why| format!("ERR {}: {why}", file.path.display()));
        Parcel::new((reply_to, result), 0)
    };
    cx.run_blocking(ACL_FILE_WORK, Work::new(run));
    Ok(())
}

pub(super) fn on_file_work_done(
    result: Parcel,
    clients: &mut Clients,
    engine: &mut Engine,
    cx: &mut impl DhtContext,
) {
    let (reply_to, result): (ReplyTo, FileResult) =
        result.open().expect("the work returns its client and its result");
    let Ok(Some(text)) = result else {
        return clients.reply_late(reply_to, |reply| Ok(result.map(|_| reply.ok())?), cx);
    };
    if let Some(mut session) = clients.take(reply_to.conn) {
        let words = [b"", text.as_bytes()];
        submit_shard_change(&mut session, REPLACE_USERS, &words, reply_to, engine, cx.shard());
        clients.release(session, cx);
    }
}

/// Warns if the users in the replicated data differ from the users in the configuration. The replicated users take precedence, which
/// would surprise an operator who has just edited the configuration. Call this function after recovery.
pub(super) fn warn_of_overridden_users(engine: &Engine, node: &Node) {
    const NAMES_MAX: usize = 10;
    let (Some(store), Some(warn), 0) =
        (engine.data.stores.first(), node.config.hooks.warn, node.shard.core.0)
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
