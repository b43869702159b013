//! Parses CLIENT TRACKING and CLIENT CACHING.

use crate::commands::args::Args;
use crate::protocol::errors::{Error, Result};

/// The maximum number of broadcast prefixes of one client.
pub const PREFIXES_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrackingCommand {
    Configure(Box<TrackingOptions>),
    /// CLIENT CACHING. The value is `Some(true)` for YES, `Some(false)` for NO, and `None` for any other word.
    Caching(Option<bool>),
    GetRedirect,
    Info,
}

/// The arguments of CLIENT TRACKING.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrackingOptions {
    /// `Some(true)` for ON, `Some(false)` for OFF, and `None` for any other word.
    pub is_on: Option<bool>,
    /// The ID of the client that receives the invalidations.
    pub redirect: Option<u64>,
    pub is_broadcast: bool,
    pub is_opt_in: bool,
    pub is_opt_out: bool,
    pub is_no_loop: bool,
    pub prefixes: Vec<Box<[u8]>>,
}

pub const NO_SUCH_CLIENT: Error = Error::new("ERR The client ID you want redirect to does not exist");

pub fn too_many_prefixes() -> Error {
    format!("ERR a client may track at most {PREFIXES_MAX} prefixes").into()
}

/// `CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix …] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`.
pub(super) fn parse(args: &Args<'_>) -> Result<TrackingCommand> {
    let mut options = TrackingOptions {
        is_on: args.choice(1, &[("ON", true), ("OFF", false)]),
        ..TrackingOptions::default()
    };
    let mut index = 2;
    while index < args.len() {
        let has_argument = index + 1 < args.len();
        match () {
            () if args.is(index, "BCAST") => options.is_broadcast = true,
            () if args.is(index, "OPTIN") => options.is_opt_in = true,
            () if args.is(index, "OPTOUT") => options.is_opt_out = true,
            () if args.is(index, "NOLOOP") => options.is_no_loop = true,
            () if args.is(index, "REDIRECT") && has_argument => {
                if options.redirect.is_some() {
                    return Err("ERR A client can only redirect to a single other client".into());
                }
                index += 1;
                options.redirect =
                    Some(args.integer(index)?.try_into().ok().filter(|id| *id > 0).ok_or(NO_SUCH_CLIENT)?);
            }
            () if args.is(index, "PREFIX") && has_argument => {
                index += 1;
                if args.at(index).len() > args.limits.key_max {
                    return Err(Error::key_too_long(args.limits.key_max));
                }
                if options.prefixes.len() == PREFIXES_MAX {
                    return Err(too_many_prefixes());
                }
                options.prefixes.push(args.at(index).into());
            }
            () => return Err(Error::SYNTAX),
        }
        index += 1;
    }
    Ok(TrackingCommand::Configure(Box::new(options)))
}
