//! The options that replace GET, SET and DEL with other Redis commands.

use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub(crate) struct RedisArgs {
    /// Redis: a request to send instead of --mix, quoted as in redis-cli: '3 HSET user:{key} name {value}'. The leading weight is optional.
    /// `;` separates the commands of one request, such as a transaction. The placeholders are {key}, {key2} to {key9}, {value}, {number},
    /// {id}, and {sha} to {sha9}. Each __key__ and __data__ is drawn separately. Can be given several times.
    #[arg(long, value_name = "TEMPLATE", conflicts_with_all = ["mix", "history"])]
    pub(crate) command: Vec<String>,

    /// Redis: a request that is sent once for every key before a run with --command.
    #[arg(long, value_name = "TEMPLATE", requires = "command")]
    pub(crate) preload_command: Option<String>,

    /// Redis: a file with a Lua script or a function library, which is loaded before the run. In a --command, {sha} is the digest of the
    /// first file, and {sha2} that of the second. Can be given several times.
    #[arg(long, value_name = "FILE")]
    pub(crate) script: Vec<PathBuf>,

    /// Redis: replay the output of `redis-cli monitor`, including its writes. The capture is sent once, or repeated for --duration or
    /// --requests.
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["command", "mix", "history", "reconnect", "think_time", "agents"])]
    pub(crate) replay: Option<PathBuf>,

    /// Redis: the speed of --replay, as a multiple of the captured speed (0.5, 10), or max for a closed loop [default: 1]
    #[arg(long, value_parser = speed, requires = "replay", conflicts_with = "rate")]
    pub(crate) speed: Option<Speed>,

    /// Redis: let the writes of different clients to one key overtake each other in --replay. The load is more concurrent, but the
    /// resulting data may differ.
    #[arg(long, requires = "replay")]
    pub(crate) unordered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Speed {
    Times(f64),
    Max,
}

fn speed(text: &str) -> Result<Speed, String> {
    match text.trim_end_matches('x').parse() {
        _ if text == "max" => Ok(Speed::Max),
        Ok(factor) if (0.001..=1e6).contains(&factor) => Ok(Speed::Times(factor)),
        _ => Err("write a factor from 0.001 to 1000000, such as 2, or write max".to_owned()),
    }
}

impl RedisArgs {
    /// Returns whether the requests are read from local files.
    pub(crate) fn reads_files(&self) -> bool {
        self.replay.is_some() || !self.script.is_empty()
    }
}
