//! The options of `dht serve` for access control lists, and the reading and writing of the ACL file.

use super::limits::LimitOptions;
use clap::{Args, value_parser};
use cli::options::values::one_of;
use cli::process::logs::{self, Level};
use cli::security::auth;
use cli::security::login_options::page_tokens;
use dht::auth::Users;
use dht::{AccessControl, AclFile, LoginSettings};
use reactor::ExitError;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The maximum size of an ACL file, in bytes.
const FILE_BYTES_MAX: usize = 16 << 20;

const CHANNEL_DEFAULTS: &[(&str, &str, bool)] =
    &[("resetchannels", "No channel", false), ("allchannels", "All channels", true)];

#[derive(Args)]
pub(super) struct AclOptions {
    /// File of users and their permissions, in the ACL format of Redis. ACL LOAD reads it again, and ACL SAVE writes it
    #[arg(long, env = "RINGWISE_ACLFILE", value_name = "FILE")]
    aclfile: Option<PathBuf>,
    /// Pub/sub channels that a new user may use
    #[arg(long, env = "RINGWISE_ACL_PUBSUB_DEFAULT", default_value = "resetchannels", value_name = "CHANNELS",
          action = clap::ArgAction::Set, value_parser = one_of(CHANNEL_DEFAULTS))]
    acl_pubsub_default: bool,
    /// Number of entries that the ACL LOG keeps, at most 4096
    #[arg(long, env = "RINGWISE_ACLLOG_MAX_LEN", default_value_t = LoginSettings::default().log_max, value_name = "COUNT",
          value_parser = value_parser!(u32).range(..=i64::from(LoginSettings::LOG_MAX)))]
    acllog_max_len: u32,
    /// Maximum distinct wrong passwords per minute for each combination of user and address. At the limit, that address cannot log in
    /// as that user for the rest of the minute. The limit also applies to wrong tokens on the status page; 0 for no limit
    #[arg(long, env = "RINGWISE_MAX_FAILED_LOGINS", default_value_t = LoginSettings::default().failures_max, value_name = "COUNT")]
    max_failed_logins: u32,
    /// File of read-only tokens, one per line. The status page and the metrics then require one of these tokens, or one
    /// from --auth-file. Health checks stay open
    #[arg(long, env = "RINGWISE_READ_TOKEN_FILE", value_name = "FILE")]
    read_token_file: Option<PathBuf>,
    /// The `user` lines of a redis.conf, each as an array of a name and rules
    #[arg(long, hide = true, value_name = "JSON")]
    acl_users: Option<String>,
    /// The field of a client's certificate from which Redis takes the user. It is not supported
    #[arg(long, hide = true, value_name = "FIELD")]
    tls_auth_clients_user: Option<String>,
}

impl AclOptions {
    pub(super) fn defines_users(&self) -> bool {
        self.aclfile.is_some() || self.acl_users.is_some()
    }

    /// Returns the tokens for the status page if `--read-token-file` is set. Otherwise the page requires no token.
    pub(super) fn page_tokens(&self, limits: &LimitOptions) -> Result<web::Tokens, ExitError> {
        let Some(file) = &self.read_token_file else { return Ok(web::Tokens::default()) };
        page_tokens(&auth::tokens(limits.auth_file.as_deref())?, Some(file), self.max_failed_logins)
    }

    pub(super) fn login_settings(&self) -> LoginSettings {
        LoginSettings {
            grants_all_channels: self.acl_pubsub_default,
            log_max: self.acllog_max_len,
            failures_max: self.max_failed_logins,
        }
    }

    /// Adds the users of these options to `users`, which come from `--auth-file` or `requirepass`.
    ///
    /// # Errors
    /// Status 2 if a user is invalid, if the sources of users contradict each other, or if no client could log in.
    pub(super) fn access_control(
        &self,
        limits: &LimitOptions,
        users: &Users,
    ) -> Result<AccessControl, ExitError> {
        let misuse = |why: &str| Err(ExitError::misuse(why.to_owned()));
        let mut acl = AccessControl::new(users);
        acl.random = || cli::options::random().ok();
        if let Some(path) = &self.aclfile {
            if limits.auth_file.is_some() || self.acl_users.is_some() {
                return misuse(
                    "an ACL file cannot be combined with --auth-file or `user` lines: move all users into it",
                );
            }
            let defined = read(path).and_then(|text| acl.define_all(&text, self.login_settings()));
            defined.map_err(|why| ExitError::misuse(format!("--aclfile {}: {why}", path.display())))?;
            if acl.is_open() && users.is_open() {
                logs::say(
                    Level::Warn,
                    "the ACL file leaves the user `default` without a password; `user default off` disables it",
                );
            }
            acl.file = Some(AclFile::new(path.clone(), read, write));
        } else if limits.auth_file.is_none() {
            self.define_user_lines(&mut acl).map_err(ExitError::misuse)?;
        } else if limits.requirepass.is_some() || self.acl_users.is_some() {
            logs::say(Level::Warn, "--auth-file replaces the configuration's requirepass and user lines");
        }
        if acl.is_open() && !users.is_open() {
            return misuse("`user default` with `nopass` would turn off requirepass; remove one of them");
        }
        if self.tls_auth_clients_user.as_ref().is_some_and(|field| !field.eq_ignore_ascii_case("off")) {
            const WHY: &str = "tls-auth-clients-user: a certificate cannot log a client in";
            if acl.is_open() && self.defines_users() {
                return misuse(&format!(
                    "{WHY}, so every client would have the rights of `default`: give the users passwords"
                ));
            }
            logs::say(Level::Warn, &format!("{WHY}, so this setting is ignored"));
        }
        if !acl.allows_any_login() {
            return misuse("no client could authenticate: every user is disabled or lacks a password");
        }
        Ok(acl)
    }

    fn define_user_lines(&self, acl: &mut AccessControl) -> Result<(), String> {
        let Some(json) = &self.acl_users else { return Ok(()) };
        let mut lines: Vec<Vec<String>> = serde_json::from_str(json).map_err(|_| "--acl-users is invalid")?;
        for (name, rules) in lines.iter_mut().filter_map(|line| line.split_first_mut()) {
            // ACL rules need hashes in lower case, but a configuration file may have either case.
            rules
                .iter_mut()
                .filter(|rule| rule.starts_with('#'))
                .for_each(|hash| hash.make_ascii_lowercase());
            acl.define(name, &rules.iter().map(String::as_str).collect::<Vec<_>>(), self.login_settings())?;
        }
        Ok(())
    }
}

fn check_size(bytes: &[u8]) -> Result<(), String> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!("an ACL file may have at most {FILE_BYTES_MAX} bytes"));
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let result =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    result.map_err(|error| error.to_string())?;
    check_size(&bytes)?;
    cli::text::decode_with_comments(&bytes)
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    check_size(text.as_bytes())?;
    replace(path, text).map_err(|error| error.to_string())
}

/// Replaces a file atomically and durably. It keeps the file's permissions, and follows a symbolic link.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let temporary = path.with_extension(format!("{:x}.tmp", u64::from_le_bytes(cli::options::random()?)));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let mut fill_and_rename = || {
        if let Ok(old) = fs::metadata(&path) {
            file.set_permissions(old.permissions())?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &path)
    };
    fill_and_rename().inspect_err(|_| _ = fs::remove_file(&temporary))?;
    File::open(path.with_file_name(""))?.sync_all()
}
