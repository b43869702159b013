//! The systemd service of a single node. It belongs to the user's service manager, or to the system's for root.

use super::run;
use crate::single;
use reactor::ExitError;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const NAME: &str = "scheduler.service";

/// The first line of the unit. A file without it is somebody else's, and is never changed.
const MARK: &str = "# Written by `scheduler install`. Use `systemctl edit` for changes.";

pub(super) struct Systemd {
    user: u32,
    pub(super) unit: PathBuf,
    pub(super) config_directory: PathBuf,
    pub(super) data: PathBuf,
}

impl Systemd {
    pub(super) fn of_this_user() -> Result<Self, ExitError> {
        let user =
            fs::metadata("/proc/self").map_err(|why| ExitError::machine(format!("/proc: {why}")))?.uid();
        let (base, units, data) = if user == 0 {
            ("/etc".into(), "systemd/system", "/var/lib/ringwise/scheduler".into())
        } else {
            let usual = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".config"));
            let base = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).or_else(usual);
            (base.ok_or_else(|| ExitError::misuse("HOME is not set"))?, "systemd/user", single::usual_data()?)
        };
        let systemd =
            Self { user, unit: base.join(units).join(NAME), config_directory: base.join("ringwise"), data };
        if fs::read_to_string(&systemd.unit).is_ok_and(|unit| !unit.starts_with(MARK)) {
            return Err(ExitError::misuse(format!("{} belongs to another program", systemd.unit.display())));
        }
        systemd.control(&["show", "--property=Version"]).map_err(|error| {
            let advice = "Log in as this user, for example with ssh instead of su. Without systemd, run `scheduler serve`.";
            ExitError { sentence: format!("{}\n{advice}", error.sentence), ..error }
        })?;
        Ok(systemd)
    }

    pub(super) fn command(&self) -> &'static str {
        if self.user == 0 { "systemctl" } else { "systemctl --user" }
    }

    fn control(&self, arguments: &[&str]) -> Result<(), ExitError> {
        let manager = if self.user == 0 { "--system" } else { "--user" };
        run("systemctl", &[&[manager], arguments].concat(), "").map(drop)
    }

    pub(super) fn needs_lingering(&self) -> bool {
        let state =
            || run("loginctl", &["show-user", "--property=Linger", "--value", &self.user.to_string()], "");
        self.user != 0 && !state().is_ok_and(|state| state.starts_with(b"yes"))
    }

    /// Returns a warning for the user on failure.
    pub(super) fn enable_lingering(&self) -> Result<(), String> {
        let user = self.user.to_string();
        if self.needs_lingering()
            && run("loginctl", &["--no-ask-password", "enable-linger", &user], "").is_err()
        {
            return Err(format!(
                "jobs run only while you are logged in, until an administrator runs: sudo loginctl enable-linger {user}"
            ));
        }
        Ok(())
    }

    /// Writes, enables and starts the service. A service that is already running is left alone, because it may have jobs.
    pub(super) fn start(&self, config: &Path) -> Result<(), ExitError> {
        let failed = |why| ExitError::machine(format!("{}: {why}", self.unit.display()));
        let program = std::env::current_exe().map_err(failed)?;
        self.unit.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
        fs::write(&self.unit, unit(&program, config, self.user == 0)).map_err(failed)?;
        self.control(&["daemon-reload"])?;
        self.control(&["enable", "--now", NAME])
    }

    pub(super) fn remove(&self) -> Result<(), ExitError> {
        if !self.unit.exists() {
            return Ok(());
        }
        self.control(&["disable", "--now", NAME])?;
        fs::remove_file(&self.unit)
            .map_err(|why| ExitError::machine(format!("{}: {why}", self.unit.display())))?;
        self.control(&["daemon-reload"])
    }
}

/// The unit has no sandbox, because jobs need what they had under cron, including `sudo` and `sendmail`. As in cron's unit,
/// `KillMode=process` lets imported jobs outlive a restart. The node's supervisor stops all other jobs.
fn unit(program: &Path, config: &Path, is_system: bool) -> String {
    let (user, target) = if is_system { ("User=root\n", "multi-user") } else { ("", "default") };
    let (program, config) = (quoted(program), quoted(config).replace('$', "$$"));
    format!(
        "{MARK}\n[Unit]\nDescription=Ringwise scheduler\nAfter=network.target remote-fs.target nss-user-lookup.target\n\
         StartLimitIntervalSec=0\n\n\
         [Service]\nType=notify\nExecStart={program} serve --config {config}\n{user}Restart=always\nRestartSec=2\n\
         RestartPreventExitStatus=2\nKillMode=process\nTimeoutStopSec=90\nOOMPolicy=continue\nTasksMax=infinity\n\n\
         [Install]\nWantedBy={target}.target\n"
    )
}

fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    format!("\"{}\"", text.replace('%', "%%"))
}
