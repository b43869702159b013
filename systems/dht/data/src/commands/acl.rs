//! The subcommands of ACL.
//!
//! Each core's store has a copy of the users. Commands that read or change users are therefore ordered and replicated like commands on
//! keys.

use crate::acl::file;
use crate::acl::selector::Selector;
use crate::acl::table::USERS_MAX;
use crate::acl::user::{DEFAULT, User, parse_name};
use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::{AclCommand, Query, ServerCommand};
use crate::keyspace::Keyspace;
use crate::keyspace::user_store::{UserChange, replacement};
use crate::protocol::errors::Result;
use crate::protocol::reply::Reply;
use data_encoding::HEXLOWER;
use std::collections::BTreeSet;
use std::sync::Arc;
use twox_hash::XxHash3_64;
use wire::resp::Writer;

const OPEN: Flags = NOSCRIPT | LOADING | STALE;
const OPERATOR: Flags = OPEN | ADMIN;
const CHANGES: Flags = OPERATOR | IRREVERSIBLE | CHANGES_USERS;
/// All stores have the same users, so a command that only reads users can run on the client's own core.
const ANY_STORE: Reach = Reach::One(|_| None);

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "server", categories: &[], commands: &[
    container("acl", "Manages users and their permissions."),
    on_server("acl|cat", -2, OPEN, cat, "Lists the categories, or the commands of one category."),
    on_stores("acl|deluser", -3, CHANGES, Reach::Node, |a, k, r| k.change_definitions(|k| delete_users(a, k, r)),
        "Removes users and disconnects their clients."),
    on_server("acl|dryrun", -4, OPERATOR, |args| Ok(ServerCommand::Acl(AclCommand::DryRun(args))), "Checks whether a user may send a request."),
    on_server("acl|genpass", -2, OPEN, generate_password, "Returns a random password."),
    on_stores("acl|getuser", 3, OPERATOR, ANY_STORE, get_user, "Describes a user."),
    on_server("acl|help", 2, LOADING | STALE, |_| Ok(ServerCommand::Help("acl")), "Lists the subcommands."),
    on_stores("acl|list", 2, OPERATOR, ANY_STORE, |a, k, r| list(a, k, r, User::line), "Returns the rules of all users."),
    on_server("acl|load", 2, OPERATOR, |_| Ok(ServerCommand::Acl(AclCommand::Load)), "Replaces the users with those of the ACL file."),
    on_server("acl|log", -2, OPERATOR, log, "Returns or removes the recent denials."),
    on_server("acl|save", 2, OPERATOR, |_| Ok(ServerCommand::Acl(AclCommand::Save)), "Writes the users to the ACL file."),
    on_stores("acl|setuser", -3, CHANGES, Reach::Node, |a, k, r| k.change_definitions(|k| set_user(a, k, r)),
        "Creates or changes a user."),
    on_stores("acl|users", 2, OPERATOR, ANY_STORE, |a, k, r| list(a, k, r, |user| user.name.as_bytes().to_vec()), "Returns the names of all users."),
    on_server("acl|whoami", 2, OPEN, |_| Ok(ServerCommand::Acl(AclCommand::WhoAmI)), "Returns the user of the connection."),
    on_stores("acl-replace", 2, CHANGES | INTERNAL, Reach::Node, |a, k, r| k.change_definitions(|k| replace_users(a, k, r)), ""),
]};

fn cat(args: Args<'_>) -> Result<ServerCommand<'_>> {
    args.check_subcommand_length(2, "ACL")?;
    Ok(ServerCommand::Acl(AclCommand::Categories(args.get(1))))
}

fn generate_password(args: Args<'_>) -> Result<ServerCommand<'_>> {
    args.check_subcommand_length(2, "ACL")?;
    match if args.len() == 1 { 256 } else { args.integer(1)? } {
        bits @ 1..=4096 => Ok(ServerCommand::Acl(AclCommand::GeneratePassword { digits: (bits as usize).div_ceil(4) })),
        _ => Err("ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096".into()),
    }
}

fn log(args: Args<'_>) -> Result<ServerCommand<'_>> {
    const DEFAULT_COUNT: u64 = 10;
    args.check_subcommand_length(2, "ACL")?;
    Ok(ServerCommand::Query(match args.len() {
        1 => Query::AclLog(DEFAULT_COUNT),
        _ if args.is(1, "RESET") => Query::ResetAclLog,
        _ => Query::AclLog(args.integer(1)?.try_into().unwrap_or(0)),
    }))
}

/// `ACL SETUSER name [rule …]`. After an error, nothing has changed.
fn set_user(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    // A cluster client sends the same request to every core or node. The request must take effect only once, because some rules are not
    // idempotent. So a request from such a client is skipped if its hash equals the hash of the last request that changed the users.
    let request = keyspace.may_be_repeated.then(|| args.from(1).fold(0, XxHash3_64::oneshot_with_seed));
    if request.is_none() || request != keyspace.users().last_request {
        let new_id = keyspace.random().next_u64();
        let users = keyspace.users();
        let context = users.context;
        let mut user = match users.table.get(args.at(1)) {
            Some(user) => User::clone(user),
            None if users.table.count() >= USERS_MAX => {
                return Err(format!("ERR there may be at most {USERS_MAX} users").into());
            }
            None => User::new(parse_name(args.at(1)).map_err(|why| format!("ERR {why}"))?, new_id, context),
        };
        user.apply_all(&args.words[2..], context).map_err(|invalid| format!("ERR {invalid}"))?;
        keyspace.change_users(vec![UserChange::Set(user.into())], request);
    }
    reply.ok();
    Ok(())
}

fn delete_users(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let names: BTreeSet<_> =
        args.from(1).filter_map(|name| Some(keyspace.users().table.get(name)?.name.clone())).collect();
    if names.contains(DEFAULT) {
        return Err("ERR The 'default' user cannot be removed".into());
    }
    reply.count(names.len());
    if !names.is_empty() {
        keyspace.change_users(names.into_iter().map(UserChange::Remove).collect(), None);
    }
    Ok(())
}

/// Completes ACL LOAD. The argument is the text of the file. If the file does not define the default user, that user stays as it is.
fn replace_users(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let new_id = keyspace.random().next_u64();
    let old = keyspace.users();
    let users = file::parse(args.at(1), old.context)
        .map_err(|why| format!("ERR the ACL file is invalid, so no user has changed: {why}"))?;
    let users = users.into_iter().map(|mut user| {
        user.id = old.table.get(&*user.name).map_or(new_id, |old| old.id);
        Arc::new(user)
    });
    let changes = replacement([old.table.default_user().clone()].into_iter().chain(users));
    keyspace.change_users(changes, None);
    reply.ok();
    Ok(())
}

fn list(
    args: &Args<'_>,
    keyspace: &Keyspace<'_>,
    reply: &mut Reply<'_>,
    describe: fn(&User) -> Vec<u8>,
) -> Result {
    let users = &keyspace.users().table;
    reply.array(users.count());
    users.iter().try_for_each(|user| {
        reply.bulk(&describe(user));
        reply.check_length(args.limits.reply_max)
    })
}

fn get_user(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let writer = &mut reply.resp();
    let Some(user) = keyspace.users().table.get(args.at(1)) else {
        writer.null();
        return Ok(());
    };
    writer.map(6);
    writer.bulk(b"flags");
    writer.set(user.flags().len());
    user.flags().iter().for_each(|flag| writer.bulk(flag.as_bytes()));
    writer.bulk(b"passwords");
    writer.array(user.passwords.len());
    user.passwords.iter().for_each(|hash| writer.bulk(HEXLOWER.encode(&hash.0).as_bytes()));
    write_selector_fields(&user.root, writer);
    writer.bulk(b"selectors");
    writer.array(user.alternatives.len());
    for selector in &user.alternatives {
        writer.map(3);
        write_selector_fields(selector, writer);
    }
    reply.check_length(args.limits.reply_max)
}

fn write_selector_fields(selector: &Selector, writer: &mut Writer<'_>) {
    for (name, rules) in [
        ("commands", selector.describe_commands()),
        ("keys", selector.describe_keys()),
        ("channels", selector.describe_channels()),
    ] {
        writer.bulk(name.as_bytes());
        writer.bulk(&rules.join(&b' '));
    }
}
