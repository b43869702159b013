//! `scheduler import-crontab` prints a crontab as a file for `scheduler apply`. The command needs no cluster. This module collects the
//! settings that cron takes from the machine instead of from the crontab, such as the time zone and the user.

mod convert;
mod kept_names;
mod machine_zone;
mod names;
mod random;
pub(super) mod supercronic;
mod syntax;

use super::text_file::read_crontab;
use clap::Args;
use cli::process::logs::{self, Level, print};
use convert::{Remark, Source, convert};
pub(super) use machine_zone::machine_zone;
pub(super) use names::slug;
use reactor::ExitError;
use std::fs::read_to_string;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use syntax::{Line, split_word};

/// Cron's search path, unless the crontab sets another.
const PATH: &str = "/usr/bin:/bin";

/// The maximum number of invalid lines that are reported.
const ERRORS_MAX: usize = 20;

#[derive(Args, Default)]
pub(crate) struct ImportCrontab {
    /// The crontab; - for standard input, as in: crontab -l | scheduler import-crontab -
    file: PathBuf,
    /// Read a system crontab, such as /etc/crontab, which has a user name before each command [default: detected from the file's path and
    /// entries]
    #[arg(long)]
    system: bool,
    /// Read a user crontab, which has no user name before its commands
    #[arg(long, conflicts_with = "system")]
    no_system: bool,
    /// Host name of the machine that must run the jobs [default: this machine]
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// Time zone of the lines that have no `CRON_TZ`, such as Europe/Berlin [default: this machine's zone]
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// User account of the scheduler node that will run the imported jobs [default: the current user]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    #[arg(skip)]
    name: Option<String>,
}

/// A line of /etc/passwd.
struct Account<'a> {
    name: &'a str,
    uid: u32,
}

impl<'a> Account<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(':');
        Some(Self { name: fields.next()?, uid: fields.nth(1)?.parse().ok()? })
    }
}

pub(crate) fn import_crontab(args: &ImportCrontab) -> Result<(), ExitError> {
    print(&converted(args, &read_crontab(&args.file)?)?);
    Ok(())
}

/// Converts the text of a system crontab, or of the current user's if there is no `file`. `name` replaces the usual name of the job file.
pub(crate) fn convert_crontab(
    file: Option<&Path>,
    text: &str,
    name: Option<String>,
) -> Result<String, ExitError> {
    let system = file.is_some();
    let file = file.unwrap_or(Path::new("crontab")).into();
    converted(&ImportCrontab { file, system, no_system: !system, name, ..ImportCrontab::default() }, text)
}

/// Returns why Debian's cron would ignore this system crontab, although the import accepts it.
pub(crate) fn refusal_by_cron(text: &str) -> Option<String> {
    text.split_inclusive('\n').find_map(|line| match Line::parse(line).ok()? {
        Line::Blank | Line::Comment(_) => None,
        _ if !line.ends_with('\n') => Some("its last line has no newline".into()),
        Line::Variable(name, value) => (value.is_empty() && line.trim_end().ends_with('='))
            .then(|| format!("the empty value of {name} has no quotes")),
        Line::Entry(_, rest) => {
            let (user, _) = split_word(rest);
            is_unknown_user(user).then(|| format!("there is no user {user}"))
        }
    })
}

fn is_unknown_user(name: &str) -> bool {
    matches!(nix::unistd::User::from_name(name), Ok(None))
}

pub(crate) fn is_crontab_entry(line: &str) -> bool {
    matches!(Line::parse(line), Ok(Line::Entry(..)))
}

fn converted(args: &ImportCrontab, text: &str) -> Result<String, ExitError> {
    let converted = convert(text, &source(args, text).map_err(ExitError::misuse)?);
    let located = |(line, message): &Remark| format!("{} (line {line}): {message}", args.file.display());
    if !converted.errors.is_empty() {
        let errors: Vec<String> = converted.errors.iter().take(ERRORS_MAX).map(located).collect();
        return Err(ExitError::misuse(errors.join("\n")));
    }
    for warning in &converted.warnings {
        logs::say(Level::Warn, &located(warning));
    }
    Ok(converted.file)
}

fn source(args: &ImportCrontab, text: &str) -> Result<Source, String> {
    // Refuse empty input, which may come from a failed `crontab -l`. It would be converted into a file without jobs, and applying that
    // file would remove the jobs of an earlier import.
    if text.trim().is_empty() {
        return Err(format!("{}: the crontab is empty", args.file.display()));
    }
    let passwd = read_to_string("/etc/passwd").unwrap_or_default();
    let accounts: Vec<Account<'_>> = passwd.lines().filter_map(Account::parse).collect();
    let user = args.user.clone().or_else(|| current_user(&accounts));
    let user = user.ok_or("the current user is unknown; pass --user")?;
    let host = args.host.clone().or_else(|| read_trimmed("/proc/sys/kernel/hostname"));
    let host = host.ok_or("this machine's name is unknown; pass --host")?;
    let timezone = args.timezone.clone().or_else(machine_zone);
    let timezone = timezone.ok_or("this machine's time zone has no name; pass --timezone")?;
    scheduler::check_schedule("@daily", &timezone)?;
    let has_user_column = !args.no_system && (args.system || detect_user_column(&args.file, text, &accounts));
    let owner = if has_user_column { "system" } else { &user };
    Ok(Source {
        name: args.name.clone().unwrap_or_else(|| stored_name(&args.file, owner, &host)),
        path: search_path()?,
        host,
        timezone,
        user,
        has_user_column,
        is_unknown_user,
        has_sendmail: crate::cron::find_sendmail().is_some(),
    })
}

fn read_trimmed(path: &str) -> Option<String> {
    Some(read_to_string(path).ok()?.trim().to_owned())
}

fn current_user(accounts: &[Account<'_>]) -> Option<String> {
    let uid = std::fs::metadata("/proc/self").ok()?.uid();
    let listed = accounts.iter().find(|account| account.uid == uid).map(|account| account.name.to_owned());
    Some(listed.or_else(|| std::env::var("LOGNAME").ok()).unwrap_or_else(|| uid.to_string()))
}

/// Debian's cron ignores the `PATH` of /etc/environment. Other systems get that value, because some of them, such as Ubuntu, use it.
fn search_path() -> Result<String, String> {
    let system = read_to_string("/etc/os-release").unwrap_or_default();
    let is_debian = system.lines().any(|line| line == "ID=debian");
    let path =
        crate::cron::machine_variables().remove("PATH").filter(|_| !is_debian).unwrap_or_else(|| PATH.into());
    path.into_string().map_err(|_| "the PATH in /etc/environment is not UTF-8; correct that file".into())
}

/// Returns the name under which the converted file will be applied. It is the crontab's file name (or else its owner) followed by the host
/// name, so that the crontabs of different users and machines do not replace each other.
fn stored_name(file: &Path, owner: &str, host: &str) -> String {
    let name = file.file_name().filter(|_| file.is_file()).unwrap_or_default().to_string_lossy();
    let name = slug(name.trim_end_matches(".txt").trim_end_matches(".cron"));
    let name = if matches!(name.as_str(), "" | "crontab" | "cron") { slug(owner) } else { name };
    format!("{name}-{}", slug(host))
}

/// Returns whether the crontab seems to be a system crontab, in which each entry has a user before its command. The guess is based on
/// the file's path and on its entries.
fn detect_user_column(file: &Path, text: &str, accounts: &[Account<'_>]) -> bool {
    let file = std::path::absolute(file).unwrap_or_default();
    if file.ends_with("etc/crontab") || file.parent().is_some_and(|parent| parent.ends_with("cron.d")) {
        return true;
    }
    let mut entries = text.lines().filter_map(|line| match Line::parse(line) {
        Ok(Line::Entry(_, rest)) => Some(split_word(rest)),
        _ => None,
    });
    let may_be_user = |(word, rest): (&str, &str)| {
        !word.contains(['/', '=', '$']) && !rest.is_empty() && !rest.starts_with(['-', '>'])
    };
    // Accounts such as `mail` and `sync` are no evidence of a user column, because common commands have the same names.
    let is_user = |(word, _): (&str, &str)| {
        accounts.iter().any(|account| account.name == word)
            && !["backup", "lp", "mail", "man", "sync", "halt", "shutdown"].contains(&word)
    };
    let has_users = entries.clone().all(may_be_user) && entries.any(is_user);
    if has_users {
        logs::say(
            Level::Warn,
            "assuming that each line has a user name before its command; if not, pass --no-system",
        );
    }
    has_users
}
