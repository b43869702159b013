//! Extends the common options with a list of addresses. [`Common`] is a released struct, so it cannot hold the list itself.

use super::ports::Ports;
use crate::options::Common;
use crate::options::ip_list::IpList;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use std::net::IpAddr;
use std::ops::{Deref, DerefMut};

const LISTEN: &str = "listen";
const HELP: &str = "Addresses or host names to listen on, such as 0.0.0.0,:: for all of IPv4 and IPv6. An address that other machines \
                    can reach requires --auth-file or --insecure-open. Repeatable";

/// The options that all servers accept. [`Common::listen`] is the [main address](IpList::main).
#[derive(Clone, Debug)]
pub struct ServerOptions {
    common: Common,
    addresses: IpList,
}

impl ServerOptions {
    /// Returns all addresses of `--listen`.
    #[must_use]
    pub fn addresses(&self) -> &IpList {
        &self.addresses
    }

    /// Replaces the addresses of `--listen`.
    pub fn set_addresses(&mut self, addresses: IpList) {
        self.common.listen = addresses.main();
        self.addresses = addresses;
    }

    /// Returns an empty set of ports, which binds each port of `--listen` on all addresses.
    #[must_use]
    pub fn ports(&self) -> Ports {
        Ports::new(self).with_list("--listen", &self.addresses)
    }
}

impl Deref for ServerOptions {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}

impl DerefMut for ServerOptions {
    fn deref_mut(&mut self) -> &mut Common {
        &mut self.common
    }
}

impl Args for ServerOptions {
    fn augment_args(command: Command) -> Command {
        Common::augment_args(command).mut_args(accept_list)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Common::augment_args_for_update(command).mut_args(accept_list)
    }
}

impl FromArgMatches for ServerOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let empty = || clap::Error::raw(ErrorKind::TooFewValues, "--listen needs at least one address");
        let addresses = addresses_in(matches).ok_or_else(empty)?;
        Ok(Self {
            common: Common { listen: addresses.main(), ..Common::from_arg_matches(matches)? },
            addresses,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.common.update_from_arg_matches(matches)?;
        if let Some(addresses) = addresses_in(matches) {
            self.set_addresses(addresses);
        }
        Ok(())
    }
}

fn accept_list(arg: Arg) -> Arg {
    if arg.get_id() != LISTEN {
        return arg;
    }
    arg.action(ArgAction::Append).value_delimiter(',').help(HELP)
}

fn addresses_in(matches: &ArgMatches) -> Option<IpList> {
    Some(IpList::new(matches.get_many::<IpAddr>(LISTEN)?.copied()))
}
