//! Names for imported jobs. A name does not depend on the position of its line, so a schedule keeps its history when
//! an edited crontab is imported again.

use std::collections::{BTreeMap, BTreeSet};

/// A job's name is cut to this many bytes before any suffix is added to make the name unique.
const STEM_MAX: usize = 40;

/// Commands that only prepare or guard the command that follows them.
const PREAMBLES: [&str; 12] =
    ["cd", "test", "[", "[[", ".", "source", "export", "sleep", "umask", "set", "if", "command"];

/// Programs that run another program or a script, which is given as an argument. Version numbers are ignored when a command is compared
/// with this list, so `python` also matches `python3.11`.
const WRAPPERS: [&str; 22] = [
    "bash",
    "bundle",
    "chronic",
    "env",
    "exec",
    "flock",
    "ionice",
    "java",
    "nice",
    "node",
    "nohup",
    "perl",
    "php",
    "python",
    "ruby",
    "run-parts",
    "sh",
    "sudo",
    "then",
    "time",
    "timeout",
    "zsh",
];

const EXTENSIONS: [&str; 8] = [".bash", ".jar", ".js", ".php", ".pl", ".py", ".rb", ".sh"];

/// Returns a distinct name for each entry. An entry consists of a cron expression and a command, and is named after the program that it
/// runs. If several entries run the same program, each name gets a hash of its entry as a suffix.
pub(super) fn job_names(entries: &[(&str, &str)]) -> Vec<String> {
    let stems: Vec<String> = entries.iter().map(|(_, command)| stem(command)).collect();
    let mut uses = BTreeMap::<&str, usize>::new();
    for stem in &stems {
        *uses.entry(stem).or_default() += 1;
    }
    let mut taken = BTreeSet::new();
    let mut copies = BTreeMap::<String, usize>::new();
    let name = |(stem, (times, command)): (&String, &(&str, &str))| {
        let wanted = match uses[stem.as_str()] {
            1 => stem.clone(),
            _ => format!("{stem}-{:06x}", fnv1a(&format!("{command} {times} ")) >> 8),
        };
        let mut name = wanted.clone();
        while !taken.insert(name.clone()) {
            let copy = copies.entry(wanted.clone()).and_modify(|count| *count += 1).or_insert(2);
            name = format!("{wanted}-{copy}");
        }
        name
    };
    stems.iter().zip(entries).map(name).collect()
}

/// Computes the FNV-1a hash. The standard library's hash is not used, because it may change between releases and so
/// rename jobs.
fn fnv1a(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

pub(super) fn stem(command: &str) -> String {
    command.split([';', '&', '|']).find_map(program).unwrap_or_else(|| "job".to_owned())
}

/// Returns the name of the program or script that a simple command runs.
fn program(command: &str) -> Option<String> {
    let words = command.split(['<', '>']).next()?.split_whitespace();
    let mut previous = "";
    for word in words.map(|word| word.trim_matches(['"', '\'', '(', ')', '{', '}'])) {
        let file = word.rsplit('/').next()?;
        if PREAMBLES.contains(&file) {
            return None;
        }
        let is_number = word.trim_end_matches(['s', 'm', 'h']).parse::<f64>().is_ok();
        if word.starts_with('-') || word.contains('=') || is_number {
            continue;
        }
        // The first argument of these two wrappers is usually a lock file or a user.
        let is_argument = previous == "flock" || (previous == "sudo" && command.contains("sudo -u "));
        previous = file;
        let is_wrapper = WRAPPERS.contains(&file.trim_end_matches(|each| matches!(each, '0'..='9' | '.')));
        let name = slug(EXTENSIONS.iter().find_map(|extension| file.strip_suffix(extension)).unwrap_or(file));
        if !is_argument && !is_wrapper && !name.is_empty() {
            return Some(name);
        }
    }
    None
}

/// Reduces a text to the characters that TOML allows in a bare key.
pub(crate) fn slug(text: &str) -> String {
    let words = text.split(|each: char| !each.is_ascii_alphanumeric() && each != '_');
    let mut name = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    name.truncate(STEM_MAX);
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_is_named_after_its_program() {
        for (command, expected) in [
            ("$HOME/bin/backup.sh>>log 2>&1", "backup"),
            ("cd /srv && A=1 nice -n 10 /usr/bin/python3.11 -u send_mail.py", "send_mail"),
            ("flock -n /tmp/x.lock timeout 5m rsync -a a b", "rsync"),
            ("sudo -u postgres pg_dump shop | gzip", "pg_dump"),
            ("test -x /usr/sbin/anacron || { cd / && run-parts --report /etc/cron.daily; }", "cron-daily"),
            ("./备份", "job"),
        ] {
            assert_eq!(stem(command), expected);
        }
    }

    #[test]
    fn names_are_distinct_and_independent_of_the_order() {
        let [daily, weekly] = [("@daily", "backup"), ("@weekly", "backup")];
        let before = job_names(&[daily, weekly]);
        let after = job_names(&[("@daily", "report"), weekly, daily, daily]);
        assert_eq!(after, ["report", &before[1], &before[0], &format!("{}-2", before[0])]);
    }
}
