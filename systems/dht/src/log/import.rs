//! Loads the keys of RDB files, and replays append-only files and exports, outside a server.
//!
//! The [`Loader`] keeps the keys in ordinary stores, and runs the ordinary command functions on them. No key expires during the load,
//! because a later command in the input may extend the key's expiry or rename the key. If a key really expired in Redis, the input contains
//! a deletion for it.
//!
//! If dht does not support the type of a key, the key is stored as a placeholder, which is a string with a unique prefix. The placeholder
//! can be renamed, replaced and deleted like any key. It is reported as unsupported only if it still exists at the end of the input.

mod loaded;
pub(crate) mod logged_commands;

pub use dht_data::rdb::read::file::{RdbKey, RdbReader, RdbRecord};
pub use dht_data::rdb::read::input::ReadError;
pub use dht_data::rdb::read::pieces::Piece;
pub use loaded::{Loaded, LoadedKey, LoadedLibrary, SnapshotWriter};
pub use logged_commands::Failure;

use dht_data::commands::args::Args;
use dht_data::commands::row::{CHANGES_USERS, Command, Handler};
use dht_data::commands::table;
use dht_data::config::Limits;
use dht_data::config::message_window::MessageWindow;
use dht_data::keyspace::databases::{BEFORE_ANY_EXPIRY, visit_slot};
use dht_data::keyspace::journal::Journal;
use dht_data::keyspace::store::Store;
use dht_data::keyspace::stores::Stores;
use dht_data::keyspace::{Keyspace, expiry_at};
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::reply::{Reply, ReplyFormat};
use dht_data::rdb::read::Payload;
use dht_data::rdb::read::store::store_piece;
use dht_data::rdb::read::value::Decoded;
use dht_data::values::ValueRef;
use logged_commands::Translation;
use machine::{Seed, WallTime};
use state::{Expiry, Slot, Value};
use std::collections::BTreeMap;

/// The input may use this many different databases. Each of them needs a store.
const DATABASES_MAX: usize = 1024;

/// The maximum length of a string in Redis, in bytes.
const VALUE_MAX: usize = 512 * 1024 * 1024;

/// Keys that are being loaded.
#[derive(Debug)]
pub struct Loader {
    /// Redis can have more databases than one store holds, so each database gets its own store and uses that store's table 0.
    stores: BTreeMap<u64, Stores>,
    selected: u64,
    journal: Journal,
    limits: Limits,
    replies: Buffer,
    now: WallTime,
    window: MessageWindow,
    /// The prefix that identifies placeholder values. It is `None` until the first placeholder is stored.
    placeholder: Option<String>,
}

impl Loader {
    /// Returns a loader without keys. Relative times in commands count from `now`.
    #[must_use]
    pub fn new(now: WallTime) -> Self {
        Self::with_window(now, MessageWindow::STANDARD)
    }

    /// Like [`new`](Self::new), with the window of the streams that commands create.
    #[must_use]
    pub fn with_window(now: WallTime, window: MessageWindow) -> Self {
        let limits = Limits {
            value_max: VALUE_MAX,
            reply_max: usize::MAX / 2,
            cluster_enabled: false,
            ..Limits::default()
        };
        let mut loader = Self {
            stores: BTreeMap::new(),
            selected: 0,
            journal: Journal::default(),
            limits,
            replies: Buffer::default(),
            now,
            window,
            placeholder: None,
        };
        loader.select(0).expect("the first database is within the limit");
        loader
    }

    /// Selects the database of the following keys and commands.
    ///
    /// # Errors
    /// Fails if the input uses more than 1,024 databases.
    pub fn select(&mut self, database: u64) -> Result<(), Failure> {
        self.create_store(database).map(|()| self.selected = database)
    }

    fn create_store(&mut self, database: u64) -> Result<(), Failure> {
        if self.stores.len() == DATABASES_MAX && !self.stores.contains_key(&database) {
            return Err(Failure::Unsupported(format!("the input uses more than {DATABASES_MAX} databases")));
        }
        // All stores get the same seed and thus hash keys alike, which lets `swap_tables` exchange their tables.
        self.stores.entry(database).or_insert_with(|| {
            let mut store = Store::whole(Seed::new(self.now.micros()));
            store.message_window = self.window;
            store.into()
        });
        Ok(())
    }

    /// Stores a key of an RDB file.
    pub fn insert(&mut self, key: &RdbKey<'_>) {
        self.insert_piece(key, Piece::WHOLE).expect("a whole value has been checked");
    }

    /// Stores a piece of a key of an RDB file.
    ///
    /// # Errors
    /// Returns the reason if the piece conflicts with the earlier ones.
    pub fn insert_piece(&mut self, key: &RdbKey<'_>, piece: Piece) -> Result<(), &'static str> {
        // The loader compares expiries with the time 0 (`BEFORE_ANY_EXPIRY`), so an expiry must be at least 1 ms to keep the key from
        // expiring during the import.
        let expiry = key.expiry_ms.map(|at_ms| expiry_at(at_ms.max(1)));
        if let Decoded::Unsupported(description) = &key.value {
            self.set_placeholder(&key.name, description, expiry.map_or(Expiry::Never, Expiry::At));
            return Ok(());
        }
        let mut keyspace = self.keyspace();
        let located = keyspace.key(&key.name);
        store_piece(&mut keyspace, located, &key.value, expiry, piece)
    }

    /// Adds a piece of a key of an RDB file. After the last piece, it [takes](Self::take) the key, so the loader holds only one at a time.
    ///
    /// # Errors
    /// Returns the error of `visit`, or that of [`insert_piece`](Self::insert_piece) as `invalid` converts it.
    pub fn assemble<E>(
        &mut self,
        key: &RdbKey<'_>,
        piece: Piece,
        invalid: impl FnOnce(&str) -> E,
        visit: impl FnOnce(Loaded<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if let Some(loaded) = self.load_string(key) {
            return visit(loaded);
        }
        self.insert_piece(key, piece).map_err(invalid)?;
        if piece.is_last { self.take(&key.name, visit) } else { Ok(()) }
    }

    /// Returns the outcome for a key of an RDB file if it is a string, which need not be stored for that.
    #[must_use]
    pub(crate) fn load_string<'k>(&self, key: &'k RdbKey<'_>) -> Option<Loaded<'k>> {
        let Decoded::String(value) = &key.value else { return None };
        Some(match key.expiry_ms.map(expiry_at) {
            Some(expiry) if expiry <= self.now => Loaded::Expired,
            expiry => Loaded::string(self.selected, &key.name, value, expiry),
        })
    }

    /// Returns the function libraries that the commands have loaded.
    #[must_use]
    pub fn libraries(&self) -> Vec<LoadedLibrary> {
        self.stores[&0][0].programs.libraries.iter().cloned().map(LoadedLibrary).collect()
    }

    /// Whether the key `name` exists in the selected database.
    pub fn contains(&mut self, name: &[u8]) -> bool {
        let mut keyspace = self.keyspace();
        keyspace.exists(keyspace.key(name))
    }

    /// Replays a command that Redis, Valkey or an export has logged. `words` must not be empty.
    ///
    /// # Errors
    /// See [`Failure`].
    pub fn execute(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        match logged_commands::translate(words) {
            Translation::Same => self.execute_known(words),
            Translation::Words(words) => self.execute_known(&words),
            Translation::Nothing => Ok(()),
            Translation::OnUnsupported { key, description } => {
                if !self.contains(key) {
                    self.set_placeholder(key, description, Expiry::Never);
                }
                Ok(())
            }
        }
    }

    fn execute_known(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        let command = table::find(words[0])
            .ok_or_else(|| Failure::Unsupported("dht does not have this command".to_owned()))?;
        if let ("move", [name, key, database, option]) = (command.name, words)
            && option.eq_ignore_ascii_case(b"REPLACE")
        {
            return self.with_other_database(command, &[name, key, database], 2, true);
        }
        let command = table::resolve(command, words).map_err(|error| logged_commands::classify(&error))?;
        let database_option =
            || (3..words.len() - 1).rfind(|index| words[*index].eq_ignore_ascii_case(b"DB"));
        match command.name {
            "flushall" => self.stores.values_mut().for_each(|store| store[0].flush(0)),
            "swapdb" => self.swap_tables((database_of(words[1])?, 0), (database_of(words[2])?, 0))?,
            "move" => self.with_other_database(command, words, 2, false)?,
            "copy" => match database_option() {
                Some(index) => self.with_other_database(command, words, index + 1, false)?,
                None => self.call(command, words)?,
            },
            _ if command.name.starts_with("function|") => {
                // The libraries are kept in the store of database 0.
                let selected = core::mem::take(&mut self.selected);
                let result = self.call(command, words);
                self.selected = selected;
                result?;
            }
            "restore" => {
                self.call(command, words).or_else(|failure| self.restore_unsupported(words).ok_or(failure))?
            }
            _ => self.call(command, words)?,
        }
        while self.store().free_some() {}
        Ok(())
    }

    /// Runs MOVE or COPY. `words[index]` is the number of the destination database. While the command runs, that database is swapped into
    /// table 1 of the selected store.
    fn with_other_database(
        &mut self,
        command: &Command,
        words: &[&[u8]],
        index: usize,
        replaces: bool,
    ) -> Result<(), Failure> {
        let other = database_of(words[index])?;
        let mut words = words.to_vec();
        if other == self.selected {
            words[index] = b"0";
            return self.call(command, &words);
        }
        words[index] = b"1";
        self.swap_tables((self.selected, 1), (other, 0))?;
        if replaces && self.contains(words[1]) {
            let mut keyspace = self.keyspace();
            keyspace.remove(keyspace.key(words[1]).in_database(1));
        }
        let result = self.call(command, &words);
        self.swap_tables((self.selected, 1), (other, 0)).and(result)
    }

    /// Exchanges two tables. Each table is identified by the number of its store and its index within that store.
    fn swap_tables(&mut self, one: (u64, u8), other: (u64, u8)) -> Result<(), Failure> {
        self.create_store(one.0)?;
        self.create_store(other.0)?;
        let mut first = self.stores.remove(&one.0).expect(STORE_EXISTS);
        if let Some(second) = self.stores.get_mut(&other.0) {
            core::mem::swap(first[0].databases.table_mut(one.1), second[0].databases.table_mut(other.1));
        }
        self.stores.insert(one.0, first);
        Ok(())
    }

    fn call(&mut self, command: &Command, words: &[&[u8]]) -> Result<(), Failure> {
        if !matches!(command.handler, Handler::Keys(_) | Handler::Stores(..) | Handler::Blocking(_))
            || command.has(CHANGES_USERS)
        {
            return Err(Failure::Unsupported("it is not a data command".to_owned()));
        }
        self.remove_stale_placeholders(command, words);
        let store = self.stores.get_mut(&self.selected).expect(STORE_EXISTS);
        let mut keyspace = frozen_keyspace(store, &mut self.journal, self.now);
        let args =
            Args { words: command.own_words(words), blob: None, first_key: None, limits: &self.limits };
        Reply::write(&mut self.replies, ReplyFormat::Silent, |reply| {
            command.execute(&args, &mut keyspace, reply)
        })
        .map_err(|error| logged_commands::classify(&error))
    }

    /// Removes placeholders for keys that no longer existed in Redis when it logged this command. Redis deletes an array or a vector set
    /// when its last element is removed, and does not log the deletion. However, it logs only commands that succeed. So if a logged command
    /// requires a key to be missing, or to have a type that dht supports, a placeholder under that key must be stale.
    fn remove_stale_placeholders(&mut self, command: &Command, words: &[&[u8]]) {
        let Some(prefix) = self.placeholder.clone() else { return };
        let (skipped, database) = match (command.name, command.group) {
            ("move", _) => (0, 1),
            ("copy", _) => (1, u8::from(words[3..].contains(&&b"1"[..]))),
            ("renamenx", _) => (1, 0),
            ("restore", _) => (0, 0),
            (_, "generic") => return,
            _ => (0, 0),
        };
        let mut keyspace = self.keyspace();
        for name in command.keys_of(words).skip(skipped) {
            let key = keyspace.key(name).in_database(database);
            if matches!(keyspace.string_for_update(key), Ok(Some(value)) if value.starts_with(prefix.as_bytes()))
            {
                keyspace.remove(key);
            }
        }
    }

    /// Stores a placeholder if the payload of a RESTORE has a type that dht does not have.
    fn restore_unsupported(&mut self, words: &[&[u8]]) -> Option<()> {
        let Ok(Decoded::Unsupported(description)) = Payload::verify(words[3])?.decode(usize::MAX) else {
            return None;
        };
        self.set_placeholder(words[1], &description, Expiry::Never);
        Some(())
    }

    fn set_placeholder(&mut self, name: &[u8], description: &str, expiry: Expiry) {
        let prefix = self.placeholder.get_or_insert_with(|| format!("\0placeholder {}\0", self.now.micros()));
        let value = format!("{prefix}{description}");
        let mut keyspace = self.keyspace();
        keyspace.set_string(keyspace.key(name), Value::Bytes(value.as_bytes()), expiry);
    }

    /// Removes a key from the selected database, if it exists, and passes it to `visit`.
    ///
    /// # Errors
    /// Returns the error of `visit`.
    pub fn take<E>(&mut self, name: &[u8], visit: impl FnOnce(Loaded<'_>) -> Result<(), E>) -> Result<(), E> {
        let store = self.stores.get_mut(&self.selected).expect(STORE_EXISTS);
        let mut keyspace = frozen_keyspace(store, &mut self.journal, self.now);
        let key = keyspace.key(name);
        let Some(entry) = keyspace.peek(key) else { return Ok(()) };
        let is_due = |at_ms: Option<u64>| at_ms.is_some_and(|at_ms| at_ms <= self.now.millis());
        if let ValueRef::Hash(hash) = ValueRef::of(&entry)
            && is_due(hash.next_expiry())
        {
            keyspace.now = self.now;
            keyspace.remove_expired_fields(key, usize::MAX).expect("the value is a hash");
        }
        let result =
            visit(match keyspace.peek(key).filter(|entry| entry.expiry.is_none_or(|at| at > self.now)) {
                Some(entry) => Loaded::of(self.selected, entry, self.placeholder.as_deref()),
                None => Loaded::Expired,
            });
        keyspace.remove(key);
        while self.store().free_some() {}
        result
    }

    /// Removes all keys, and passes them to `visit` in the order of their databases.
    ///
    /// # Errors
    /// Stops at the first error of `visit`.
    pub fn take_all<E>(mut self, mut visit: impl FnMut(Loaded<'_>) -> Result<(), E>) -> Result<(), E> {
        let mut names = Vec::new();
        while let Some(database) = self.stores.keys().next() {
            self.selected = *database;
            for slot in Slot::all() {
                visit_slot(self.store().databases.table(0), slot, |entry| names.push(entry.key.to_vec()));
                names.drain(..).try_for_each(|name| self.take(&name, &mut visit))?;
            }
            self.stores.pop_first();
        }
        Ok(())
    }

    fn store(&mut self) -> &mut Store {
        &mut self.stores.get_mut(&self.selected).expect(STORE_EXISTS)[0]
    }

    fn keyspace(&mut self) -> Keyspace<'_> {
        frozen_keyspace(self.stores.get_mut(&self.selected).expect(STORE_EXISTS), &mut self.journal, self.now)
    }
}

const STORE_EXISTS: &str = "a database gets its store before it is used";

/// Returns a keyspace in which nothing expires, but in which commands still see `now` as the current time.
fn frozen_keyspace<'a>(store: &'a mut Stores, journal: &'a mut Journal, now: WallTime) -> Keyspace<'a> {
    let mut keyspace = Keyspace::new(store, journal, BEFORE_ANY_EXPIRY);
    keyspace.clock_ms = now.millis();
    keyspace
}

fn database_of(word: &[u8]) -> Result<u64, Failure> {
    let number = wire::resp::integer(word).and_then(|number| number.try_into().ok());
    number.ok_or_else(|| Failure::Unsupported("the number of a database is invalid".to_owned()))
}
