//! Events that disturbed the server during a run, such as a killed node or a cut link, and the server's recovery time
//! after each event.
//!
//! The user writes events to a file or sends them by UDP during the run. Each line of the file has a time, a comma and
//! a description: `12.5,node 2 killed`. The time is in seconds since the start of the run, or is a Unix time. A
//! datagram contains only the description.
//!
//! A second is good if it has no errors and its throughput is at least 95 % of the median throughput before the event. The server has
//! recovered when three consecutive seconds are good again. The recovery time runs from the event to the start of the first of those
//! seconds. It therefore has a resolution of one second. The recovery time cannot be determined for an event in the first three seconds of
//! the run, because there is no baseline yet.

use crate::options::text_file::check_decoded;
use reactor::ExitError;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const EVENTS_MAX: usize = 1_000;
/// The maximum length of a description received by UDP, in bytes.
const DESCRIPTION_MAX: usize = 200;
/// Event times at or above this value are treated as Unix times, because no run lasts that long.
const EPOCH_MIN: f64 = 1e9;
/// How often the listener checks whether the run is over.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The run must have lasted this many seconds before an event, so that its normal throughput is known. Recovery requires the same number of
/// consecutive good seconds after the event.
const STEADY_SECONDS: usize = 3;
const RECOVERED: f64 = 0.95;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Event {
    /// Seconds since the start of the run (including the warm-up), or a Unix time.
    pub(crate) at: f64,
    pub(crate) description: String,
}

/// Receives events by UDP and prints each one. The returned function stops the listener and returns the events with
/// their Unix times.
pub(crate) fn listen_for_events(
    address: SocketAddr,
    print: fn(&str),
) -> Result<impl FnOnce() -> Vec<Event>, ExitError> {
    let wrong = |error: std::io::Error| ExitError::misuse(format!("--events {address}: {error}"));
    let socket = UdpSocket::bind(address).map_err(wrong)?;
    socket.set_read_timeout(Some(POLL_INTERVAL)).map_err(wrong)?;
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    let thread = std::thread::spawn(move || receive(&socket, &stopped, print));
    Ok(move || {
        stop.store(true, Ordering::Relaxed);
        thread.join().unwrap_or_default()
    })
}

fn receive(socket: &UdpSocket, stopped: &AtomicBool, print: fn(&str)) -> Vec<Event> {
    let mut events = Vec::new();
    let mut buffer = [0; DESCRIPTION_MAX];
    while !stopped.load(Ordering::Relaxed) {
        let Ok(length) = socket.recv(&mut buffer) else { continue };
        let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let description = String::from_utf8_lossy(&buffer[..length]).trim().replace(['\n', '\r'], " ");
        if events.len() < EVENTS_MAX && !description.is_empty() {
            print(&format!("event: {description}"));
            events.push(Event { at, description });
        }
    }
    events
}

pub(crate) fn parse_events(text: &str) -> Result<Vec<Event>, String> {
    let parse = |(line, number): (&str, usize)| {
        check_decoded(line, number)?;
        let wrong = || format!("{line:?} is not a valid event: write 12.5,node 2 killed");
        let (at, description) = line.split_once(',').ok_or_else(wrong)?;
        let at = at.trim().parse::<f64>().ok().filter(|at| at.is_finite() && *at >= 0.0).ok_or_else(wrong)?;
        Ok(Event { at, description: description.trim().to_owned() })
    };
    let lines = text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty() && !line.starts_with('#'));
    let events: Vec<Event> = lines.take(EVENTS_MAX + 1).map(parse).collect::<Result<_, String>>()?;
    match events.len() > EVENTS_MAX {
        true => Err(format!("there are more than {EVENTS_MAX} events")),
        false => Ok(events),
    }
}

/// Converts event times that are Unix times to seconds since the start of the run, and sorts the events. `started` is the Unix time at
/// which the run began. Events before the run are dropped.
pub(crate) fn relative_to_start(events: Vec<Event>, started: f64) -> Vec<Event> {
    let moved = |event: Event| match event.at {
        at if at >= EPOCH_MIN => Event { at: ((at - started) * 1e3).round() / 1e3, ..event },
        _ => event,
    };
    let mut events: Vec<Event> = events.into_iter().map(moved).filter(|event| event.at >= 0.0).collect();
    events.sort_by(|a, b| a.at.total_cmp(&b.at));
    events
}

/// Describes how the server recovered from `event`. `seconds` has one entry for each complete second of the run: the
/// index of the second, the number of answered requests and the number of errors.
///
/// `events` lists all events of the run. An outage that begins only after a later event is not attributed to `event`. An outage that begins
/// in the second of `event` or in the following second is always attributed to it, because the resolution is too low to separate them.
pub(crate) fn recovery(event: &Event, events: &[Event], seconds: &[(u64, u64, u64)]) -> String {
    let at = event.at.floor() as u64;
    let mut before: Vec<u64> =
        seconds.iter().filter(|(second, ..)| *second < at).map(|(_, answered, _)| *answered).collect();
    if before.len() < STEADY_SECONDS {
        return "too early in the run to measure recovery".to_owned();
    }
    before.sort_unstable();
    let enough = before[before.len() / 2] as f64 * RECOVERED;
    let after: Vec<_> = seconds.iter().filter(|(second, ..)| *second >= at).collect();
    if after.is_empty() {
        return "too late in the run to measure recovery".to_owned();
    }
    let next_event = events.iter().filter(|other| other.at > event.at).map(|other| other.at as u64).min();
    let until = next_event.map_or(u64::MAX, |next| next.max(at + 2));
    let good = |(_, answered, errors): &(u64, u64, u64)| *answered as f64 >= enough && *errors == 0;
    let Some(first_bad) = after.iter().position(|second| second.0 < until && !good(second)) else {
        return "no visible effect".to_owned();
    };
    let recovered =
        after[first_bad..].windows(STEADY_SECONDS).find(|window| window.iter().all(|second| good(second)));
    match recovered {
        Some(window) => format!("recovered after {:.1} s", (window[0].0 as f64 - event.at).max(0.0)),
        None => "not recovered by the end of the run".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comments_may_have_undecodable_bytes() {
        assert_eq!(parse_events("# f\u{fffd}r\n1,a\n").unwrap().len(), 1);
        assert!(parse_events("# a\n1,f\u{fffd}r\n").unwrap_err().starts_with("line 2 is not valid UTF-8"));
    }

    #[test]
    fn events_are_parsed() {
        let events = parse_events("# what we did\n12.5, node 2 killed\n\n20,joined\n").unwrap();
        assert_eq!(events[0], Event { at: 12.5, description: "node 2 killed".to_owned() });
        assert_eq!(events.len(), 2);
        for refused in ["killed", "x,killed", "-1,killed", "nan,x"] {
            assert!(parse_events(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn event_times_are_converted_to_seconds_since_the_run_started() {
        let listener = listen_for_events("127.0.0.1:0".parse().unwrap(), |_| ());
        assert!(listener.is_ok_and(|finish| finish().is_empty()));
        let event = |at: f64| Event { at, description: "x".to_owned() };
        let events = vec![event(1_700_000_012.5), event(3.0), event(1_699_999_999.0)];
        assert_eq!(relative_to_start(events, 1_700_000_000.0), [event(3.0), event(12.5)]);
    }

    #[test]
    fn recovery_is_three_good_seconds_in_a_row() {
        let check = |at: f64, counts: &[(u64, u64)], expected: &str| {
            let seconds: Vec<_> =
                (0..).zip(counts).map(|(second, counts)| (second, counts.0, counts.1)).collect();
            assert_eq!(recovery(&Event { at, description: String::new() }, &[], &seconds), expected, "{at}");
        };
        let good = (100, 0);
        check(3.5, &[good; 9], "no visible effect");
        check(3.5, &[good, good, good, (10, 5), (90, 0), good, (96, 0), good], "recovered after 1.5 s");
        check(
            3.5,
            &[good, good, good, (10, 5), good, good, (100, 1), good],
            "not recovered by the end of the run",
        );
        check(2.5, &[good; 9], "too early in the run to measure recovery");
        check(9.5, &[good; 9], "too late in the run to measure recovery");
    }

    #[test]
    fn outage_is_not_attributed_to_an_earlier_harmless_event() {
        let seconds: Vec<_> = (0..20).map(|second| (second, 100, u64::from(second == 10))).collect();
        let events = [4.0, 9.9, 10.5].map(|at| Event { at, description: String::new() });
        assert_eq!(
            events.each_ref().map(|event| recovery(event, &events, &seconds)),
            ["no visible effect", "recovered after 1.1 s", "recovered after 0.5 s"]
        );
    }
}
