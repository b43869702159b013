//! The leader's side of a pipe: it checks the [preamble](super::preamble), and gives the session the client's identity and settings.

use super::Gateway;
use super::preamble::{accepts_shard_token, accepts_token};
use crate::clients::pipe::Origin;
use crate::clients::session::Session;
use crate::cluster::shard_protocol::Control;
use crate::service::transactions;
use dht_data::acl::user::{PasswordHash, User};
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply_counter::Farewell;
use machine::Address;
use std::sync::Arc;
use wire::resp::Version;

const REFUSED: Error = Error::new("ERR this node is not the leader for which the token was made");

impl Gateway<'_> {
    pub(crate) fn accepts_any_token(&self, token: &[u8]) -> bool {
        accepts_token(token, &self.engine.role, self.node)
            || accepts_shard_token(token, self.engine, self.node)
    }

    fn execute_control(&mut self, session: &mut Session, control: Control) -> Result {
        match control {
            Control::Resume => session.routing.declined.clear(),
            Control::Unwatch => transactions::unwatch(session, self.engine),
            Control::Multi => transactions::multi(session, self.engine)?,
            Control::Digest => {
                let digest = self.served_digest();
                self.clients.reply(session, |reply| reply.integer(digest));
            }
        }
        Ok(())
    }

    /// Executes the hidden command on the leader. `words` are the arguments after the command name.
    pub(crate) fn accept_preamble(&mut self, session: &mut Session, words: &[&[u8]]) -> Result {
        if let Some(control) = session.routing.entry_node.and(Control::parse(words)) {
            return self.execute_control(session, control);
        }
        let (token, settings) = words.split_first().ok_or(REFUSED)?;
        let entry_node = settings.first().and_then(|disk| (*disk).try_into().ok()).map(u64::from_le_bytes);
        let is_accepted = if entry_node.is_some() {
            accepts_shard_token(token, self.engine, self.node)
        } else {
            accepts_token(token, &self.engine.role, self.node)
        };
        if !is_accepted && session.routing.entry_node.is_some() {
            // End the pipe instead of replying. A repeated preamble has no reply, so an error would be mistaken for the reply to the next
            // request, and that request would run with the previous user and database.
            session.dismiss_pipe();
            return Ok(());
        }
        if !is_accepted {
            return Err(REFUSED);
        }
        // An eavesdropper may have captured the token earlier in this term, while a follower still used plain pipes.
        if self.engine.role.view().requires_tls && !session.peer.is_encrypted_pipe {
            session.is_closing = true;
            return Err("ERR this node accepts only encrypted pipes".into());
        }
        if settings.is_empty() {
            (session.peer.origin, session.is_closing) = (Origin::EndingPipe(Farewell::Ended), true);
            return Ok(());
        }
        let &[member, address, login, &[database], protocol, name, library, library_version] = settings
        else {
            return Err(Error::SYNTAX);
        };
        let member = match member {
            &[low, high] => u16::from_le_bytes([low, high]),
            _ if entry_node.is_some() && login.contains(&0) => 0,
            _ => return Err(Error::SYNTAX),
        };
        let login = self.check_login(session, login);
        // A new leader may not have applied the log entry for this user yet. Refuse the pipe, so that the follower tries again.
        if session.peer.origin == Origin::Direct && !self.has_leader_data() && login.is_none() {
            return Err(REFUSED);
        }
        if usize::from(database) >= self.node.limits().databases as usize {
            // Close the pipe, so that the request after a repeated preamble does not run in the previous database. The follower takes this
            // error as the reply to that request.
            session.is_closing = true;
            return Err("ERR DB index is out of range".into());
        }
        if core::mem::replace(&mut session.peer.origin, Origin::Pipe(member)) == Origin::Direct {
            self.clients.reply(session, |reply| reply.ok());
        }
        if let Some((user, password)) = login {
            session.log_in(user, password);
        } else {
            session.log_out(&self.clients.users);
            session.require_authentication(true);
        }
        session.database = database;
        session.routing.entry_node = entry_node;
        session.routing.is_cluster_client = protocol.ends_with(b"c");
        match protocol {
            b"framed" => session.use_framed_text(),
            b"3" | b"3c" => session.set_version(Version::Three),
            _ => session.set_version(Version::Two),
        }
        let address = String::from_utf8_lossy(address);
        let info = &mut session.info;
        info.address = address
            .parse()
            .map_or_else(|_| Address::Unix(address.trim_start_matches("unix:").into()), Address::Ip);
        (info.name, info.library, info.library_version) =
            (name.into(), library.into(), library_version.into());
        Ok(())
    }

    /// Returns the user and the password of the follower's client, or `None` if the client must authenticate again.
    fn check_login(&self, session: &Session, login: &[u8]) -> Option<(Arc<User>, PasswordHash)> {
        let mut parts = login.splitn(2, |byte| *byte == 0);
        let user = self.clients.users.get(parts.next()?)?;
        let password = PasswordHash::parse(parts.next()?).ok()?;
        // A pipe that repeats its preamble stays logged in even if its password has been removed, just as a direct client does.
        let is_unchanged = !session.must_authenticate()
            && Arc::ptr_eq(user, &session.info.user)
            && session.info.password == password;
        (is_unchanged || user.accepts(password)).then(|| (user.clone(), password))
    }
}
