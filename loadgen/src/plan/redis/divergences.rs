//! Collects the reasons why a replay may leave other data than the captured traffic. The report shows them as warnings.

use super::scripts::{calls_commands, contains};
use super::words::{READS, has_keyword, is_among, number};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Divergences {
    /// How often each reason occurs. The reasons contain no text of the capture, so there are few.
    counts: BTreeMap<String, u64>,
    has_expiry: bool,
    /// The names of the scripts whose source has been searched.
    scripts: BTreeSet<String>,
}

impl Divergences {
    pub(super) fn add(&mut self, reason: &str) {
        *self.counts.entry(reason.to_owned()).or_default() += 1;
    }

    pub(super) fn on_skipped(&mut self, what: &str) {
        if is_among(what, "FLUSHALL FLUSHDB SWAPDB MIGRATE")
            || matches!(what, "lua line without a script" | "truncated last line")
        {
            self.add(&format!("skipped {what}"));
        }
    }

    pub(super) fn on_command(&mut self, name: &str, words: &[Vec<u8>]) {
        let has = |keyword| (2..words.len()).any(|index| has_keyword(words, index, keyword));
        match name {
            "SPOP" => self.add("SPOP removes random members"),
            "XADD" if has("*") => self.add("XADD * generates other IDs, which XACK and XDEL then miss"),
            "XCLAIM" | "XAUTOCLAIM" if number(words, 4) != Some(0_u64) => {
                self.add(&format!("{name} depends on how long entries have been idle"));
            }
            "RESTORE" if number(words, 2) == Some(0_u64) => {}
            "RESTORE" if !has("ABSTTL") => self.has_expiry = true,
            "EXPIRE" | "PEXPIRE" | "SETEX" | "PSETEX" | "HEXPIRE" | "HPEXPIRE" => self.has_expiry = true,
            "SET" | "GETEX" | "HSETEX" | "HGETEX" if !has("EXAT") && !has("PXAT") => {
                self.has_expiry |= has("EX") || has("PX")
            }
            "SET" | "GETEX" | "HSETEX" | "HGETEX" | "EXPIREAT" | "PEXPIREAT" | "HEXPIREAT" | "HPEXPIREAT"
            | "RESTORE" => {
                self.add("an absolute expiry time may have passed");
            }
            _ => {}
        }
    }

    /// Checks a script that runs again. `calls` has the names of the commands that it called, if the capture shows them.
    pub(super) fn on_real_script<'a>(
        &mut self,
        name: &str,
        source: &[u8],
        calls: Option<impl Iterator<Item = &'a str>>,
    ) {
        if self.scripts.insert(name.to_owned()) && calls_commands(source) {
            if contains(source, b"math.random(") {
                self.add("a script uses math.random");
            }
            if calls.is_none() {
                self.add("the capture has no lua lines, so the writes of a script are unknown");
            }
        }
        // Many rate limiters only return the time to live, which changes no data.
        let mut has_read_ttl = false;
        for name in calls.into_iter().flatten() {
            if is_among(name, "TIME RANDOMKEY SRANDMEMBER HRANDFIELD ZRANDMEMBER") {
                return self.add(&format!("a script gets another result from {name}"));
            }
            if has_read_ttl && !is_among(name, READS) {
                return self.add("a script writes after reading a time to live");
            }
            has_read_ttl |= is_among(name, "TTL PTTL HTTL HPTTL EXPIRETIME PEXPIRETIME");
        }
    }

    /// Returns the reasons for a replay at this multiple of the captured speed.
    pub(crate) fn describe(&self, speed: Option<f64>) -> Vec<String> {
        let counted = self.counts.iter().map(|(reason, count)| match count {
            1 => reason.clone(),
            _ => format!("{reason} ({count} times)"),
        });
        let expiry = (self.has_expiry && speed != Some(1.0))
            .then(|| "keys expire between other commands at this speed".to_owned());
        counted.chain(expiry).collect()
    }
}
