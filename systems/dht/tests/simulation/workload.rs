//! Random requests on a few keys, so that commands often conflict.
//!
//! A command is drawn from a table of templates. Each `$name` in a template is replaced with a random argument.

use crate::model::scripts::{self, EXCEED_BUDGET};
use crate::model::{DATABASES, HOUR_MS};
use crate::resp::{Command, Request};
use machine::Rng;

/// The server stores a value of at least this length as a blob, which is shared instead of copied.
const BLOB_MIN: u64 = 16 * 1024;
/// The number of distinct field names. It exceeds the capacity of the compact encoding for small hashes, so large hashes are tested too.
const FIELDS: u64 = 200;

const STRINGS: &[&str] = &[
    "GET $string",
    "GET $string",
    "SET $string $value",
    "SET $string $value",
    "SET $string $value PXAT $deadline",
    "SET $string $value $condition KEEPTTL",
    "SET $string $value $condition GET",
    "SETNX $string $value",
    "GETSET $string $value",
    "GETDEL $string",
    "GETEX $string",
    "GETEX $string PERSIST",
    "GETEX $string PXAT $deadline",
    "APPEND $string $value",
    "INCRBY $string $index",
    "STRLEN $string",
    "GETRANGE $string $index $index",
    "SETRANGE $string $count $value",
    "SETBIT $string $count $bit",
    "BITCOUNT $string",
    "ECHO $value",
];

const HASHES: &[&str] = &[
    "HSET $hash $field $value",
    "HSET $hash $field $value $field $value",
    "HSET $hash $many-pairs",
    "HSETNX $hash $field $value",
    "HSETEX $hash PXAT $past-or-far FIELDS 2 $field $value $field $value",
    "HINCRBY $hash $field $index",
    "HGET $hash $field",
    "HMGET $hash $field $field $field",
    "HLEN $hash",
    "HDEL $hash $field $field",
    "HDEL $hash $many-fields",
    "HGETDEL $hash FIELDS 1 $field",
    "HGETEX $hash PXAT $past-or-far FIELDS 1 $field",
    "HPEXPIREAT $hash $past-or-far FIELDS 2 $field $field",
    "HPERSIST $hash FIELDS 2 $field $field",
    "HPEXPIRETIME $hash FIELDS 2 $field $field",
];

/// Commands that let fields expire soon. As in Redis, a hash whose last field has expired still exists until the server notices the expiry,
/// and the model cannot predict that moment. To keep the hash from becoming empty, each of these commands is preceded by an `HSET` of a
/// field that no command removes.
const EXPIRING_FIELDS: &[&str] = &[
    "HSETEX $same PXAT $deadline FIELDS 2 $field $value $field $value",
    "HGETEX $same PXAT $deadline FIELDS 1 $field",
    "HPEXPIREAT $same $deadline FIELDS 3 $field $field $field",
];

const LISTS: &[&str] = &[
    "LPUSH $list $value",
    "RPUSH $list $value $common",
    "LPUSH $list $many-elements",
    "RPUSH $list $many-elements",
    "RPUSHX $list $value",
    "LPOP $list",
    "RPOP $list",
    "LPOP $list $count",
    "RPOP $list $count",
    "LLEN $list",
    "LINDEX $list $index",
    "LRANGE $list 0 -1",
    "LRANGE $list $index $index",
    "LSET $list $index $value",
    "LTRIM $list $index $index",
    "LINSERT $list $side $common $value",
    "LREM $list $index $common",
];

const SETS: &[&str] = &[
    "SADD $set $member $member",
    "SADD $set $value",
    "SADD $set $many-fields",
    "SADD $set $many-numbers",
    "SREM $set $member $member",
    "SREM $set $many-fields",
    "SCARD $set",
    "SISMEMBER $set $member",
    "SMOVE $set $set $member",
    "SINTERCARD 2 $set $set",
    "SINTERSTORE $set $set $set",
    "SUNIONSTORE $set $set $set $set",
    "SDIFFSTORE $set $set $set",
    "COPY $set $set REPLACE",
];

const SORTED_SETS: &[&str] = &[
    "ZADD $zset $index $member $index $member",
    "ZADD $zset $index $value",
    "ZADD $zset $many-scores",
    "ZINCRBY $zset $index $member",
    "ZREM $zset $member $member",
    "ZCARD $zset",
    "ZSCORE $zset $member",
    "ZRANK $zset $member",
    "ZRANGE $zset $index $index WITHSCORES",
    "ZREMRANGEBYRANK $zset $index $index",
    "ZREMRANGEBYSCORE $zset $index $index",
    "ZPOPMIN $zset $count",
    "ZPOPMAX $zset $count",
    "ZRANGESTORE $zset $zset $index $index",
    "ZUNIONSTORE $zset 2 $zset $set AGGREGATE MAX",
    "ZINTERSTORE $zset 2 $zset $zset AGGREGATE MAX",
    "COPY $zset $zset REPLACE",
];

const STREAMS: &[&str] = &[
    "XADD $stream $new-id name $value",
    "XADD $stream $new-id name $value",
    "XADD $stream $new-id $field $value $field $common",
    "XADD $stream $new-id $many-pairs",
    "XLEN $stream",
    "XRANGE $stream $old-id +",
    "XDEL $stream $old-id $old-id",
    "XTRIM $stream MAXLEN $count",
    "XGROUP CREATE $stream group 0 MKSTREAM",
    "XREADGROUP GROUP group $common COUNT $count STREAMS $stream >",
    "XREADGROUP GROUP group $common COUNT $count STREAMS $stream >",
    "XACK $stream group $old-id $old-id",
    "COPY $stream $stream REPLACE",
];

const COLLECTIONS: [&[&str]; 5] = [HASHES, LISTS, SETS, SORTED_SETS, STREAMS];

const ANY_TYPE: &[&str] = &[
    "DEL $key",
    "TYPE $key",
    "PEXPIREAT $key $deadline",
    "PEXPIREAT $key $deadline",
    "PEXPIRETIME $key",
    "PERSIST $key",
    "MOVE $key $database",
];

const SEVERAL_KEYS: &[&str] = &[
    "MGET $string $string",
    "MGET $string $string $string $string $key",
    "MSET $string $value $string $value",
    "MSET $string $value $string $value $string $value $string $value",
    "MSETNX $string $value $string $value",
    "DEL $key $key",
    "UNLINK $key $key $key",
    "EXISTS $key $key $key $key",
    "TOUCH $key $key",
    "RENAME $string $string",
    "RENAME $hash $hash",
    "RENAME $list $list",
    "RENAMENX $key $key",
    "COPY $string $string",
    "COPY $hash $hash REPLACE",
    "COPY $list $list REPLACE",
    "COPY $key $key DB $database REPLACE",
    "LMOVE $list $list $end $end",
    "LMOVE $list $list $end $end",
    "LMPOP 3 $list $list $list $end COUNT $count",
];

/// Commands that only the shared workload uses, because they affect all keys or their replies have no fixed order.
const SHARED: &[&str] = &[
    "HGETALL $hash",
    "HGETALL $hash",
    "SMEMBERS $set",
    "SINTER $set $set",
    "DBSIZE",
    "DBSIZE",
    "DBSIZE",
    "SWAPDB $database $database",
    "SWAPDB $database $database",
    "FLUSHDB",
    "FLUSHALL ASYNC",
];

/// Commands that are frequent in a workload with scripts. They write long strings, because the rollback of a script treats long strings
/// specially. They also push elements, so that the blocking commands get served.
const BESIDE_SCRIPTS: &[&str] = &[
    "SET $string $blob",
    "SETRANGE $string $count $value",
    "APPEND $string $value",
    "BLPOP $list 0.005",
    "BLMOVE $list $list $end $end 0.005",
    "BLMOVE $list $list $end $end 0.005",
    "RPUSH $list $value",
    "DEL $list",
];

pub(crate) struct Workload {
    rng: Rng,
    /// The keys that usually hold strings, and then those of each type in [`COLLECTIONS`].
    keys: [Vec<String>; 6],
    /// Most commands on collections are drawn from these tables, so that they often use the same keys.
    main_tables: [&'static [&'static str]; 3],
    last_id: u64,
    is_shared: bool,
    /// Whether the workload includes scripts and blocking commands.
    pub(crate) has_scripts: bool,
    /// The variant number for the next script that may use undeclared keys. Variants behave alike, but the server treats them as different
    /// scripts. Variant 0 is used only for scripts that declare all their keys.
    variant: u64,
    /// The wall-clock time from which deadlines are drawn.
    pub(crate) now_ms: i64,
}

impl Workload {
    /// A workload for clients that all use the same `6 * keys_per_type` keys.
    pub(crate) fn shared(rng: Rng, keys_per_type: u64, now_ms: i64) -> Self {
        Self { is_shared: true, ..Self::private(rng, "key", keys_per_type, now_ms) }
    }

    /// A workload that touches only keys with `name` in them.
    pub(crate) fn private(mut rng: Rng, name: &str, keys_per_type: u64, now_ms: i64) -> Self {
        // The random hash tags give each seed a different assignment of keys to cores, and put some keys into the same slot.
        let first_tag = rng.below(10_000);
        let keys = ["s", "h", "l", "u", "z", "x"].map(|kind| {
            let key = |index| format!("{{{}}}{name}:{kind}{index}", first_tag + rng.below(6 * keys_per_type));
            (0..keys_per_type).map(key).collect()
        });
        let first = rng.below(5) as usize;
        let main_tables = [0, 1, 3].map(|offset| COLLECTIONS[(first + offset) % 5]);
        Self { rng, keys, main_tables, last_id: 0, is_shared: false, has_scripts: false, variant: 1, now_ms }
    }

    /// Puts `prefix` before every key. With a hash tag in the prefix, all keys share a slot.
    pub(crate) fn with_prefix(mut self, prefix: &str) -> Self {
        self.keys.iter_mut().flatten().for_each(|key| key.insert_str(0, prefix));
        self
    }

    /// A command or a transaction.
    pub(crate) fn request(&mut self) -> Request {
        if self.rng.below(5) == 0 { self.transaction() } else { Request::Command(self.command()) }
    }

    pub(crate) fn transaction(&mut self) -> Request {
        if self.rng.below(4) == 0 {
            let hash = self.key(1);
            let template = self.pick(EXPIRING_FIELDS).replace("$same", &hash);
            return Request::transaction(&[format!("HSET {hash} permanent 1"), self.expand(&template)]);
        }
        Request::Transaction((0..self.rng.below(6)).map(|_| self.command()).collect())
    }

    /// Returns a command that has all of its keys among its arguments, and does not change the state of the connection.
    pub(crate) fn keyed_command(&mut self) -> Command {
        if self.has_scripts && self.rng.below(3) == 0 {
            self.script(Self::keyed_call)
        } else {
            self.keyed_call()
        }
    }

    /// Returns requests that load the next variants of the script in advance. A script that is not loaded yet runs with access to the keys
    /// of all cores. Without these requests, no script would ever be rolled back for using an undeclared key.
    pub(crate) fn script_loads(&self) -> Vec<Request> {
        let variants = [0].into_iter().chain(self.variant..self.variant + 12).filter(|_| self.has_scripts);
        variants.map(|variant| Request::Command(scripts::load(variant))).collect()
    }

    /// A script that declares all its keys, or only those of its first calls.
    fn script(&mut self, draw_call: fn(&mut Self) -> Command) -> Command {
        let mut calls: Vec<_> = (0..self.rng.between(1, 4)).map(|_| self.keyed_call()).collect();
        let (declared, mut variant) = (calls.len(), 0);
        if self.rng.below(2) == 0 {
            calls.extend([draw_call(self), draw_call(self)]);
            variant = self.variant;
            self.variant += self.rng.below(4).min(1);
        }
        if self.rng.below(25) == 0 {
            calls.push(Command::new(EXCEED_BUDGET));
        }
        let is_declared =
            |key: &&String| calls[..declared].iter().any(|call| call.words().contains(&key.as_bytes()));
        scripts::eval(variant, &self.keys.iter().flatten().filter(is_declared).collect::<Vec<_>>(), &calls)
    }

    fn any_call(&mut self) -> Command {
        match self.rng.below(4) {
            0 => self.draw_from(&[SHARED, SHARED, &["SELECT $database"]]),
            _ => self.keyed_call(),
        }
    }

    fn keyed_call(&mut self) -> Command {
        if self.has_scripts && self.rng.below(4) == 0 {
            return self.draw_from(&[BESIDE_SCRIPTS]);
        }
        let any = self.pick(&COLLECTIONS);
        let [first, second, third] = self.main_tables;
        self.draw_from(&[
            STRINGS,
            STRINGS,
            first,
            first,
            second,
            second,
            third,
            any,
            ANY_TYPE,
            SEVERAL_KEYS,
            SEVERAL_KEYS,
        ])
    }

    /// Replaces each `$name` in a template with a random argument.
    pub(crate) fn expand(&mut self, template: &str) -> String {
        let words: Vec<String> = template.split(' ').map(|word| self.argument(word)).collect();
        words.join(" ")
    }

    fn command(&mut self) -> Command {
        match self.rng.below(40) {
            0 => self.draw_from(&[&["SELECT 0", "SELECT $database"]]),
            1..=4 if self.is_shared => self.draw_from(&[SHARED]),
            5..=9 if self.has_scripts => self.script(Self::any_call),
            _ => self.keyed_command(),
        }
    }

    fn draw_from(&mut self, tables: &[&[&'static str]]) -> Command {
        let table = self.pick(tables);
        let template = self.pick(table);
        Command::new(&self.expand(template))
    }

    fn argument(&mut self, word: &str) -> String {
        match word {
            "$string" => self.key(0),
            "$hash" => self.key(1),
            "$list" => self.key(2),
            "$set" => self.key(3),
            "$zset" => self.key(4),
            "$stream" => self.key(5),
            "$new-id" => {
                self.last_id += 1;
                self.last_id.to_string()
            }
            "$old-id" => self.last_id.saturating_sub(self.mostly_below(6, 60)).to_string(),
            "$member" => format!("{}{}", self.pick(&["f", ""]), self.mostly_below(4, FIELDS)),
            "$bit" => self.rng.below(2).to_string(),
            "$many-numbers" => self.many(|index, _| index.to_string()),
            "$many-scores" => self.many(|index, stamp| format!("{} f{index}", (index * stamp) % 50)),
            "$key" => self.any_key(),
            "$value" => self.value(),
            "$blob" => self.bytes(BLOB_MIN),
            "$field" => format!("f{}", self.mostly_below(4, FIELDS)),
            "$common" => format!("c{}", self.rng.below(3)),
            "$count" => (1 + self.mostly_below(3, 200)).to_string(),
            "$index" => (self.mostly_below(4, 300) as i64 * self.pick(&[1, -1])).to_string(),
            "$database" => self.rng.below(DATABASES as u64).to_string(),
            "$deadline" => self.deadline(&[-1, 0, 0, 0, 0, 1, 1, 999]),
            "$past-or-far" => self.deadline(&[-1, 999, 999]),
            "$condition" => self.pick(&["NX", "XX"]).into(),
            "$end" => self.pick(&["LEFT", "RIGHT"]).into(),
            "$side" => self.pick(&["BEFORE", "AFTER"]).into(),
            "$many-fields" => self.many(|index, _| format!("f{index}")),
            "$many-pairs" => self.many(|index, stamp| format!("f{index} {stamp}")),
            "$many-elements" => {
                self.many(
                    |index, stamp| {
                        if index % 9 == 0 { format!("c{}", index % 4) } else { format!("{stamp}.{index}") }
                    },
                )
            }
            _ => {
                assert!(!word.starts_with('$'), "{word} is not a placeholder");
                word.into()
            }
        }
    }

    /// Returns a random key, usually one of `keys[kind]`. Occasionally the key is meant for another type.
    fn key(&mut self, kind: usize) -> String {
        if self.rng.below(25) == 0 {
            return self.any_key();
        }
        self.rng.pick(&self.keys[kind]).expect("there are keys").clone()
    }

    fn any_key(&mut self) -> String {
        let keys = self.rng.pick(&self.keys).expect("there are types");
        self.rng.pick(keys).expect("there are keys").clone()
    }

    /// A value that is usually short, often a number, sometimes too large for a packed collection, and seldom a blob.
    fn value(&mut self) -> String {
        let length = match self.rng.below(60) {
            0 => self.rng.between(BLOB_MIN - 2, BLOB_MIN * 3),
            1..=19 => return self.rng.below(1_000_000).to_string(),
            20..=29 => self.rng.below(1500),
            _ => self.rng.below(30),
        };
        self.bytes(length)
    }

    /// Picks one of `hours` at random, and returns the time that is that many hours plus half an hour from now.
    fn deadline(&mut self, hours: &[i64]) -> String {
        (self.now_ms + HOUR_MS / 2 + HOUR_MS * self.pick(hours)).to_string()
    }

    fn bytes(&mut self, length: u64) -> String {
        let mut bytes = vec![0; length as usize];
        self.rng.fill(&mut bytes);
        bytes.into_iter().map(|byte| if byte == b' ' { '_' } else { char::from(byte) }).collect()
    }

    /// Returns up to [`FIELDS`] arguments. `argument` builds each of them from its index and from a random number that is the same for all.
    fn many(&mut self, argument: impl Fn(u64, u64) -> String) -> String {
        let stamp = self.rng.below(1_000_000);
        let indices = self.rng.below(4)..self.rng.between(4, FIELDS);
        indices.map(|index| argument(index, stamp)).collect::<Vec<_>>().join(" ")
    }

    fn mostly_below(&mut self, usual: u64, bound: u64) -> u64 {
        let bound = self.pick(&[usual, usual, usual, bound]);
        self.rng.below(bound)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *self.rng.pick(choices).expect("there are choices")
    }
}
