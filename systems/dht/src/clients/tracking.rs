//! The state of a client that has turned CLIENT TRACKING on.

use dht_data::commands::request::RequestTracking;
use dht_data::commands::tracking::{PREFIXES_MAX, TrackingOptions, too_many_prefixes};
use dht_data::protocol::errors::{Result, shown};
use machine::{ConnId, CoreId};
use std::collections::BTreeSet;
use wire::resp::Writer;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Every read is tracked.
    Reads,
    /// Only the reads after CLIENT CACHING YES are tracked.
    OptIn,
    /// All reads are tracked, except those after CLIENT CACHING NO.
    OptOut,
    /// No read is tracked. Every change of a key that has one of the client's prefixes is sent instead.
    Broadcast,
}

/// The target of REDIRECT, which receives the invalidations on behalf of a tracking client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Redirect {
    pub(crate) id: u64,
    pub(crate) core: CoreId,
    pub(crate) conn: ConnId,
}

#[derive(Debug)]
pub(crate) struct Tracking {
    pub(crate) mode: Mode,
    pub(crate) is_no_loop: bool,
    pub(crate) redirect: Option<Redirect>,
    /// An invalidation could not be delivered, because the client given in `redirect` has disconnected.
    pub(crate) is_redirect_broken: bool,
    pub(crate) prefixes: BTreeSet<Box<[u8]>>,
}

impl Tracking {
    /// Checks the options of CLIENT TRACKING ON against the current state, and returns the new state.
    pub(crate) fn enable(
        current: Option<&Self>,
        options: TrackingOptions,
        redirect: Option<Redirect>,
    ) -> Result<Self> {
        let mode = select_mode(current.map(|current| current.mode), &options)?;
        let mut prefixes = current.map(|current| current.prefixes.clone()).unwrap_or_default();
        if prefixes.len() + options.prefixes.len() > PREFIXES_MAX {
            return Err(too_many_prefixes());
        }
        for (index, prefix) in options.prefixes.iter().enumerate() {
            let existing = prefixes.iter().map(|other| ("an existing", other));
            let provided = options.prefixes[index + 1..].iter().map(|other| ("another provided", other));
            if let Some((kind, other)) = existing
                .chain(provided)
                .find(|(_, other)| other.starts_with(prefix) || prefix.starts_with(other))
            {
                let [prefix, other] = [prefix, other].map(|prefix| shown(prefix));
                let rule = "Prefixes for a single client must not overlap.";
                return Err(
                    format!("ERR Prefix '{prefix}' overlaps with {kind} prefix '{other}'. {rule}").into()
                );
            }
        }
        if mode == Mode::Broadcast && options.prefixes.is_empty() {
            prefixes.insert(Box::default());
        }
        prefixes.extend(options.prefixes);
        Ok(Self { mode, is_no_loop: options.is_no_loop, redirect, is_redirect_broken: false, prefixes })
    }

    /// Returns the part of the state that travels with each request. `has_caching` is true after CLIENT CACHING.
    fn for_requests(&self, home: CoreId, has_caching: bool) -> RequestTracking {
        let tracks_reads = match self.mode {
            Mode::Reads => true,
            Mode::OptIn => has_caching,
            Mode::OptOut => !has_caching,
            Mode::Broadcast => false,
        };
        RequestTracking { home: home.0, tracks_reads, is_no_loop: self.is_no_loop }
    }
}

/// The part of a session that concerns CLIENT TRACKING.
#[derive(Debug, Default)]
pub(crate) struct TrackingState {
    /// This is `None` if tracking is off.
    current: Option<Box<Tracking>>,
    /// CLIENT CACHING applies to the next command or transaction.
    has_caching: bool,
    /// The state that accompanies each request to the executing core. It is derived from the other fields.
    for_requests: RequestTracking,
}

impl TrackingState {
    pub(crate) fn get(&self) -> Option<&Tracking> {
        self.current.as_deref()
    }

    pub(crate) fn is_on(&self) -> bool {
        self.current.is_some()
    }

    pub(crate) fn has_caching(&self) -> bool {
        self.has_caching
    }

    pub(crate) fn for_requests(&self) -> RequestTracking {
        self.for_requests
    }

    pub(crate) fn turn_on(&mut self, home: CoreId, tracking: Tracking) {
        self.current = Some(Box::new(tracking));
        self.set_caching(home, self.has_caching);
    }

    pub(crate) fn turn_off(&mut self) -> Option<Box<Tracking>> {
        core::mem::take(self).current
    }

    /// Begins or ends the effect of CLIENT CACHING. `home` is this core.
    pub(crate) fn set_caching(&mut self, home: CoreId, has_caching: bool) {
        self.has_caching = has_caching;
        self.for_requests = self.get().map(|on| on.for_requests(home, has_caching)).unwrap_or_default();
    }

    /// If the invalidations are redirected to this connection, records that it has closed, and returns its client ID.
    pub(crate) fn break_redirect(&mut self, core: CoreId, conn: ConnId) -> Option<u64> {
        let tracking = self.current.as_mut()?;
        let redirect = tracking.redirect.filter(|redirect| redirect.core == core && redirect.conn == conn)?;
        tracking.is_redirect_broken = true;
        Some(redirect.id)
    }

    /// Returns the ID of the client that receives the invalidations, 0 without a redirection, or -1 if tracking is off.
    pub(crate) fn redirect_id(&self) -> i64 {
        self.get().map_or(-1, |tracking| tracking.redirect.map_or(0, |redirect| redirect.id as i64))
    }

    /// Writes the reply to CLIENT TRACKINGINFO.
    pub(crate) fn write_info(&self, writer: &mut Writer<'_>) {
        let tracking = self.get();
        let mut flags = vec![if tracking.is_some() { "on" } else { "off" }];
        if let Some(tracking) = tracking {
            let optional = [
                ("bcast", tracking.mode == Mode::Broadcast),
                ("optin", tracking.mode == Mode::OptIn),
                ("caching-yes", tracking.mode == Mode::OptIn && self.has_caching),
                ("optout", tracking.mode == Mode::OptOut),
                ("caching-no", tracking.mode == Mode::OptOut && self.has_caching),
                ("noloop", tracking.is_no_loop),
                ("broken_redirect", tracking.is_redirect_broken),
            ];
            flags.extend(optional.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
        }
        writer.map(3);
        writer.bulk(b"flags");
        writer.set(flags.len());
        flags.iter().for_each(|flag| writer.bulk(flag.as_bytes()));
        writer.bulk(b"redirect");
        writer.integer(self.redirect_id());
        writer.bulk(b"prefixes");
        writer.array(tracking.map_or(0, |tracking| tracking.prefixes.len()));
        tracking.iter().flat_map(|tracking| &tracking.prefixes).for_each(|prefix| writer.bulk(prefix));
    }
}

fn select_mode(current: Option<Mode>, options: &TrackingOptions) -> Result<Mode> {
    const DISABLE_FIRST: &str =
        "before disabling tracking for this client, and then re-enabling it with a different mode.";
    if !options.is_broadcast && !options.prefixes.is_empty() {
        return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
    }
    if current.is_some_and(|current| (current == Mode::Broadcast) != options.is_broadcast) {
        return Err(format!("ERR You can't switch BCAST mode on/off {DISABLE_FIRST}").into());
    }
    match (options.is_broadcast, options.is_opt_in, options.is_opt_out) {
        (true, false, false) => Ok(Mode::Broadcast),
        (true, ..) => Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into()),
        (false, true, true) => Err("ERR You can't specify both OPTIN mode and OPTOUT mode".into()),
        (false, true, false) if current != Some(Mode::OptOut) => Ok(Mode::OptIn),
        (false, false, true) if current != Some(Mode::OptIn) => Ok(Mode::OptOut),
        (false, false, false) => Ok(Mode::Reads),
        (false, ..) => Err(format!("ERR You can't switch OPTIN/OPTOUT mode {DISABLE_FIRST}").into()),
    }
}
