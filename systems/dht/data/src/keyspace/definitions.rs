//! Keeps the *definitions* equal on all shards. The definitions are the users, the function libraries and the loaded scripts.
//!
//! Only one shard, the *coordinator*, changes users and libraries. Each change increments a version number, and its effects are sent to the
//! other shards once they are committed. Whenever a shard connects to the coordinator, the two exchange all their definitions and keep
//! those with the higher version. The coordinator has the lower version only if it lost its latest changes in a `dht cluster recover`.
//!
//! Any shard may load a script, because the order of loads does not matter. Two shards merge their scripts if they have seen the same
//! number of SCRIPT FLUSH commands. Otherwise the scripts of the shard that has seen more flushes win.
//!
//! An *update* is a message between shards. It consists of one byte for its [`Kind`], then the sender's version, and then effects.
//! Installing an update twice has no further effect. Every method needs a keyspace with the stores of all cores.

use super::Keyspace;
use crate::keyspace::effect::{Effect, libraries, users};
use crate::keyspace::events::{Outbound, ShardRole};
use crate::keyspace::programs::{DefinitionsVersion, logged_script};
use crate::protocol::errors::{Error, Result};
use crate::sharding::ShardId;
use scripting::Library;

const NOT_COORDINATOR: Error = Error::new("TRYAGAIN another shard is becoming the coordinator");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Script = 0,
    /// The effects of one command on the coordinator.
    Change = 1,
    /// All definitions of a shard that is not the coordinator.
    Copy = 2,
    /// All definitions of the coordinator. They replace the receiver's definitions even if the versions are equal, because the users in the
    /// coordinator's configuration can change without a new version.
    Original = 3,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Script, Self::Change, Self::Copy, Self::Original];
}

/// Whether an update holds all definitions of its sender.
pub fn is_full_copy(update: &[u8]) -> bool {
    matches!(
        update.first().and_then(|kind| Kind::ALL.get(usize::from(*kind))),
        Some(Kind::Copy | Kind::Original)
    )
}

impl Keyspace<'_> {
    /// Executes a command that changes the definitions, and sends its effects to the other shards.
    pub(crate) fn change_definitions(&mut self, change: impl FnOnce(&mut Self) -> Result) -> Result {
        match self.journal.events.shard_role {
            ShardRole::Alone => return change(self),
            ShardRole::Member => return Err(NOT_COORDINATOR),
            ShardRole::Coordinator => {}
        }
        let start = self.journal.bytes();
        change(self)?;
        let effects = self.journal.effects_since(start).to_vec();
        self.change_version(|version| version.changes += 1);
        self.send_update(None, Kind::Change, &effects);
        Ok(())
    }

    /// Executes SCRIPT FLUSH.
    pub(crate) fn flush_scripts_everywhere(&mut self) -> Result {
        self.change_definitions(|keyspace| {
            keyspace.flush_scripts();
            if keyspace.journal.events.shard_role != ShardRole::Alone {
                keyspace.change_version(|version| version.script_flushes += 1);
            }
            Ok(())
        })
    }

    /// Sends a loaded script to the other shards.
    pub(crate) fn share_script(&mut self, body: &[u8]) {
        if self.journal.events.shard_role != ShardRole::Alone {
            let mut effects = Vec::new();
            Effect::AddScript(body).write(&mut effects);
            self.send_update(None, Kind::Script, &effects);
        }
    }

    /// Sends all definitions to one shard.
    pub(crate) fn share_definitions(&mut self, to: ShardId) {
        let is_coordinator = self.journal.events.shard_role == ShardRole::Coordinator;
        if is_coordinator && self.programs().version.changes == 0 {
            // Changes were not counted while the cluster had only one shard. If there were any, start at version 2 instead of 1. A
            // coordinator that later loses its data starts again at version 1, so the changed definitions on the other shards then win.
            let has_changes = self.users().snapshot().is_some() || self.programs().libraries.iter().len() > 0;
            self.change_version(|version| version.changes = 1 + u64::from(has_changes));
        }
        let mut effects = Vec::new();
        Effect::ChangeUsers(&users::encode(&self.users().describe_all())).write(&mut effects);
        let programs = self.programs();
        programs
            .libraries
            .iter()
            .for_each(|library| Effect::AddLibrary(&libraries::encode(library)).write(&mut effects));
        programs.replicated_scripts().for_each(|script| Effect::AddScript(&script.body).write(&mut effects));
        self.send_update(Some(to), if is_coordinator { Kind::Original } else { Kind::Copy }, &effects);
    }

    /// Installs the update of another shard, and logs only what it changes. Returns `None` if the update is malformed.
    pub(crate) fn install_definitions(&mut self, update: &[u8]) -> Option<()> {
        let (kind, mut bytes) = update.split_first()?;
        let kind = *Kind::ALL.get(usize::from(*kind))?;
        let Effect::DefinitionsVersion(sent) = Effect::read(&mut bytes)? else { return None };
        let mut effects = Vec::new();
        while !bytes.is_empty() {
            effects.push(Effect::read(&mut bytes)?);
        }
        let changes_before = self.journal.changes;
        let own = self.programs().version.changes;
        let applies = match kind {
            Kind::Script => false,
            // A shard that has missed an earlier change ignores this one, because it is about to receive all definitions.
            Kind::Change => own > 0 && sent.changes == own + 1,
            Kind::Copy => sent.changes > own,
            Kind::Original => sent.changes >= own,
        };
        if applies {
            if kind == Kind::Change {
                self.apply_change(&effects)
            } else {
                self.replace_definitions(&effects)
            }?;
            self.change_version(|version| version.changes = sent.changes);
        }
        self.merge_scripts(sent.script_flushes, &effects)?;
        // The coordinator forwards the update, because the sender may have no link to some of the other shards.
        if self.journal.events.shard_role == ShardRole::Coordinator && self.journal.changes != changes_before
        {
            self.journal.events.send_out(Outbound::Definitions { to: None, update: update.into() });
        }
        Some(())
    }

    /// Whether the server must postpone changes that no client has requested. This is the case during a leadership handover or CLIENT
    /// PAUSE.
    pub(crate) fn is_paused(&self) -> bool {
        self.journal.are_removals_suspended
    }

    fn apply_change(&mut self, effects: &[Effect<'_>]) -> Option<()> {
        for effect in effects {
            match effect {
                Effect::ChangeUsers(encoded) => self.change_users(users::decode(encoded)?, None),
                Effect::AddLibrary(encoded) => self.add_library(&libraries::decode(encoded)?.into()),
                Effect::RemoveLibrary(name) => _ = self.remove_library(name),
                Effect::FlushLibraries => self.flush_libraries(),
                _ => {}
            }
        }
        Some(())
    }

    fn replace_definitions(&mut self, effects: &[Effect<'_>]) -> Option<()> {
        let mut wanted: Vec<Library> = Vec::new();
        for effect in effects {
            match effect {
                Effect::AddLibrary(encoded) => wanted.push(libraries::decode(encoded)?),
                Effect::ChangeUsers(encoded) => {
                    let changes = self.users().matching(&users::decode(encoded)?).stored_changes();
                    if users::encode(&changes) != users::encode(&self.users().stored_changes()) {
                        self.change_users(changes, None);
                    }
                }
                _ => {}
            }
        }
        let existing = self.programs().libraries.iter().map(|library| &library.code);
        if existing.ne(wanted.iter().map(|library| &library.code)) {
            self.flush_libraries();
            wanted.into_iter().for_each(|library| self.add_library(&library.into()));
        }
        Some(())
    }

    fn merge_scripts(&mut self, flushes: u64, effects: &[Effect<'_>]) -> Option<()> {
        let own = self.programs().version.script_flushes;
        if flushes > own {
            self.flush_scripts();
            self.change_version(|version| version.script_flushes = flushes);
        }
        for effect in effects {
            if let Effect::AddScript(body) = effect
                && flushes >= own
            {
                self.load_script(&logged_script(body)?);
            }
        }
        Some(())
    }

    fn change_version(&mut self, change: impl FnOnce(&mut DefinitionsVersion)) {
        let mut version = self.programs().version;
        change(&mut version);
        if version != self.programs().version {
            self.journal.record_for_all(1, &Effect::DefinitionsVersion(version));
            self.stores.iter_mut().for_each(|store| store.programs.version = version);
        }
    }

    fn send_update(&mut self, to: Option<ShardId>, kind: Kind, effects: &[u8]) {
        let mut update = vec![kind as u8];
        Effect::DefinitionsVersion(self.programs().version).write(&mut update);
        update.extend_from_slice(effects);
        self.journal.events.send_out(Outbound::Definitions { to, update: update.into() });
    }
}
