//! The JSON encoding of wave messages, used when units are separate processes.
//!
//! The basic messages are `{"route":"echo","sender","purpose"}`, `{"route":"echo_back","payload","purpose"}` and
//! `{"route":"finn","inc","ninc","sender"}`. Units are identified by their ports. `sender` is the address for replies,
//! and a bare port is also accepted. This implementation adds further fields: the unit's port, the wave id, sums and
//! sequence numbers.
//!
//! A neighbour may be another program that implements only the basic messages. Its messages have no wave id, so it can take part
//! in only one wave at a time. A reply from such a neighbour is attributed to the wave of the last message that was sent to the
//! neighbour. Any other `echo` or `finn` message from the neighbour starts a new wave. However, once a Finn message has been exchanged with
//! the neighbour, all its later Finn messages count as replies. The sums (the total numbers of units, tasks and CPUs) are computed from the
//! tree in the neighbour's `payload`, and the neighbour's Finn messages are numbered in order of arrival.

use super::info::{Algorithm, NUMBER_MAX, Purpose, WaveId, WaveInfo, number_after};
use super::message::{MessageKind, WaveMessage, Word};
use super::result::{Missing, MissingReason, Reading};
use super::spanning_tree;
use crate::topology::{Network, UnitId};
use machine::Instant;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// If a wave arrives without an id, it is assigned a wave number above this value.
const UNNAMED_FROM: u32 = NUMBER_MAX + 1;

/// The maximum depth of a received tree.
const DEPTH_MAX: usize = 128;

/// Each process measures its instants from its own origin, so they cannot be compared between processes. This type converts them
/// to and from microseconds since 1970, which mean the same in all processes of a machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedClock {
    /// Microseconds since 1970 at this process's instant zero.
    pub(crate) origin_us: u64,
}

impl SharedClock {
    /// An instant as microseconds since 1970.
    pub(crate) const fn to_micros(self, at: Instant) -> u64 {
        self.origin_us + at.nanos() / 1000
    }

    /// Converts microseconds since 1970 to an instant. Times before the start of this process become zero.
    pub(crate) const fn instant(self, us: u64) -> Instant {
        Instant::from_nanos(us.saturating_sub(self.origin_us).saturating_mul(1000))
    }
}

/// The latest wave in which a neighbour took part. If the neighbour sends a message without a wave id, the message is attributed
/// to this wave.
#[derive(Clone, Copy, Debug)]
struct LastWave {
    wave: WaveId,
    info: WaveInfo,
    /// Whether the neighbour was sent a message of this wave, and a reply is still expected.
    is_awaited: bool,
    /// How many messages of Finn's algorithm the neighbour has sent.
    messages: u32,
}

#[derive(Debug, Default)]
pub(crate) struct JsonCodec {
    /// Keyed by the neighbour and by whether the wave is an echo.
    last: BTreeMap<(UnitId, bool), LastWave>,
    unnamed: u32,
}

/// Whether a message on a unit's WebSocket is a wave message from a neighbour, as opposed to a client's request for
/// a wave.
pub(crate) fn is_wave_message(value: &Value, to: UnitId, network: &Network) -> bool {
    let is_linked =
        |from: UnitId| network.links().iter().any(|(a, b)| [(from, to), (to, from)].contains(&(*a, *b)));
    sender(value, network).is_some_and(is_linked)
}

fn sender(value: &Value, network: &Network) -> Option<UnitId> {
    let port = match value.get("sender") {
        Some(Value::String(address)) => port_in(address),
        Some(port) => port.as_u64()?.try_into().ok(),
        None => value.get("payload")?.get("port")?.as_u64()?.try_into().ok(),
    };
    network.by_port(port?)
}

/// Returns the port of an address such as `ws://127.0.0.1:8001/ws`.
fn port_in(address: &str) -> Option<u16> {
    let (_, rest) = address.split_once("://")?;
    rest.split('/').next()?.rsplit_once(':')?.1.parse().ok()
}

fn port_of(unit: UnitId, network: &Network) -> u16 {
    network.spec(unit).map_or(0, |spec| spec.port)
}

fn purpose(value: &Value) -> Option<Purpose> {
    Some(Purpose::named(value.get("purpose")?.as_str()?).unwrap_or(Purpose::Status))
}

impl JsonCodec {
    pub(crate) fn write(
        &mut self,
        message: &WaveMessage,
        words: &[Word],
        (network, ip): (&Network, IpAddr),
        clock: SharedClock,
    ) -> String {
        let (from, to) = (UnitId(message.from), UnitId(message.to));
        let (wave, info) = (message.wave_id(), message.info());
        let ports = |words: &[Word]| -> Vec<u16> {
            words.iter().map(|word| port_of(UnitId(word.to_native()), network)).collect()
        };
        let mut object = json!({
            "sender": format!("ws://{}/ws", SocketAddr::new(ip, port_of(from, network))),
            "port": port_of(from, network),
            "purpose": info.purpose.name(),
            "wave": wave.to_string(),
            "started_at": clock.to_micros(info.started_at),
        });
        let [first, second, third] = message.split(words);
        match message.kind {
            MessageKind::Explore => {
                object["route"] = "echo".into();
                self.last.insert((to, true), LastWave { wave, info, is_awaited: true, messages: 0 });
            }
            MessageKind::Echo => {
                object["route"] = "echo_back".into();
                object["sums"] = json!(message.sums);
                object["payload"] = payload(from, message.sums, first, network);
                object["missing"] =
                    Missing::from_words(second).map(|missing| write_missing(missing, network)).collect();
            }
            MessageKind::Sets => {
                object["route"] = "finn".into();
                object["number"] = message.sums[0].into();
                object["directed"] = (info.algorithm == Algorithm::Directed).into();
                object["inc"] = json!(ports(first));
                object["ninc"] = json!(ports(second));
                object["gone"] = json!(ports(third));
                let last = self.last.get(&(to, false)).filter(|last| last.wave == wave);
                let messages = last.map_or(0, |last| last.messages);
                self.last.insert((to, false), LastWave { wave, info, is_awaited: true, messages });
            }
            MessageKind::Late | MessageKind::Heartbeat => {
                object["route"] = if message.kind == MessageKind::Late { "late" } else { "beat" }.into();
                object["finn"] = (info.algorithm != Algorithm::Echo).into();
            }
        }
        object.to_string()
    }

    /// Decodes a wave message and the words of its variable-length lists. Returns `None` if the value is not a valid wave
    /// message.
    pub(crate) fn read(
        &mut self,
        value: &Value,
        to: UnitId,
        network: &Network,
        clock: SharedClock,
        now: Instant,
    ) -> Option<(WaveMessage, Vec<Word>)> {
        let from = sender(value, network)?;
        let (kind, is_echo) = match value.get("route")?.as_str()? {
            "echo" => (MessageKind::Explore, true),
            "echo_back" => (MessageKind::Echo, true),
            "finn" => (MessageKind::Sets, false),
            "late" => (MessageKind::Late, !value.get("finn")?.as_bool()?),
            "beat" => (MessageKind::Heartbeat, !value.get("finn")?.as_bool()?),
            _ => return None,
        };
        let (wave, info) = if value.get("wave").is_some() {
            named_wave(value, is_echo, clock)?
        } else {
            self.unnamed_wave(value, from, kind, is_echo, now)?
        };
        let mut message = WaveMessage::new(wave, info, kind, from, to);
        let mut lists: [Vec<Word>; 3] = Default::default();
        match kind {
            MessageKind::Explore | MessageKind::Late | MessageKind::Heartbeat => {}
            MessageKind::Echo => {
                let mut readings = Vec::new();
                read_tree(value.get("payload")?, to, 0, network, &mut readings)?;
                message.sums = sums(value, &readings);
                if info.purpose.collects_readings() {
                    lists[0] = readings.iter().flat_map(|reading| reading.to_words()).collect();
                }
                let missing = value.get("missing").and_then(Value::as_array).into_iter().flatten();
                let missing = missing.filter_map(|each| read_missing(each, network));
                lists[1] = missing.flat_map(Missing::to_words).collect();
            }
            MessageKind::Sets => {
                for (list, key) in lists.iter_mut().zip(["inc", "ninc", "gone"]) {
                    let ports = value.get(key).and_then(Value::as_array).into_iter().flatten();
                    let units = ports.filter_map(|port| network.by_port(port.as_u64()?.try_into().ok()?));
                    *list = units.map(|unit| Word::from_native(unit.0)).collect();
                }
                message.sums[0] = match value.get("number") {
                    Some(number) => number.as_u64()?.try_into().ok()?,
                    None => self.next_number(from, wave, info),
                };
            }
        }
        message.lists = lists.each_ref().map(|list| list.len() as u32);
        Some((message, lists.concat()))
    }

    /// Assigns the next sequence number to a Finn message that has none.
    fn next_number(&mut self, from: UnitId, wave: WaveId, info: WaveInfo) -> u32 {
        let new = LastWave { wave, info, is_awaited: false, messages: 0 };
        let last = self.last.entry((from, false)).or_insert(new);
        last.messages += 1;
        last.messages
    }

    /// Determines the wave of a message that has no wave id.
    fn unnamed_wave(
        &mut self,
        value: &Value,
        from: UnitId,
        kind: MessageKind,
        is_echo: bool,
        now: Instant,
    ) -> Option<(WaveId, WaveInfo)> {
        let last = self.last.get_mut(&(from, is_echo));
        let continued =
            last.filter(|last| last.is_awaited || (kind == MessageKind::Sets && last.messages > 0));
        if let Some(last) = continued {
            // A neighbour answers an echo only once, so no further reply is expected. In a Finn wave, the neighbour sends a
            // message whenever its sets grow, so `is_awaited` is left unchanged.
            last.is_awaited &= !is_echo;
            return Some((last.wave, last.info));
        }
        if !matches!(kind, MessageKind::Explore | MessageKind::Sets) {
            return None;
        }
        self.unnamed = number_after(self.unnamed);
        let wave = WaveId { initiator: from, number: UNNAMED_FROM | self.unnamed };
        let algorithm = if is_echo { Algorithm::Echo } else { Algorithm::Finn };
        let default = if is_echo { Purpose::Status } else { Purpose::Tasks };
        let info = WaveInfo { algorithm, purpose: purpose(value).unwrap_or(default), started_at: now };
        self.last.insert((from, is_echo), LastWave { wave, info, is_awaited: false, messages: 0 });
        Some((wave, info))
    }
}

fn named_wave(value: &Value, is_echo: bool, clock: SharedClock) -> Option<(WaveId, WaveInfo)> {
    let wave = WaveId::parse(value.get("wave")?.as_str()?)?;
    let is_directed = value.get("directed").and_then(Value::as_bool).unwrap_or(false);
    let algorithm = match (is_echo, is_directed) {
        (true, _) => Algorithm::Echo,
        (false, true) => Algorithm::Directed,
        (false, false) => Algorithm::Finn,
    };
    let started_at = clock.instant(value.get("started_at")?.as_u64()?);
    Some((wave, WaveInfo { algorithm, purpose: purpose(value)?, started_at }))
}

/// Returns the subtree whose root is the unit `from`. If the wave does not collect the load of each unit, the result is a single
/// node that holds the subtree's total tasks and CPUs.
fn payload(from: UnitId, sums: [u32; 3], readings: &[Word], network: &Network) -> Value {
    let readings: Vec<Reading> = Reading::from_words(readings).collect();
    let tree = spanning_tree::json(network, from, &readings);
    serde_json::from_str(&tree).unwrap_or_else(|_| {
        let name = network.spec(from).map_or("", |spec| &spec.name);
        json!({"name": name, "load": sums[1], "cpu": sums[2], "port": port_of(from, network), "children": []})
    })
}

fn read_tree(
    value: &Value,
    parent: UnitId,
    depth: usize,
    network: &Network,
    readings: &mut Vec<Reading>,
) -> Option<()> {
    let number = |key: &str| u32::try_from(value.get(key)?.as_u64()?).ok();
    let unit = network.by_port(number("port")?.try_into().ok()?)?;
    readings.push(Reading { unit, parent, load: number("load")?, cpu: number("cpu")? });
    if depth >= DEPTH_MAX {
        return None;
    }
    let children = value.get("children").and_then(Value::as_array).into_iter().flatten();
    for child in children {
        read_tree(child, unit, depth + 1, network, readings)?;
    }
    Some(())
}

/// Returns the total numbers of units, tasks and CPUs from the message's `sums` field. If that field is missing or invalid,
/// computes the totals from `readings`.
fn sums(value: &Value, readings: &[Reading]) -> [u32; 3] {
    let sums: Option<[u32; 3]> = value.get("sums").and_then(|sums| serde_json::from_value(sums.clone()).ok());
    sums.unwrap_or_else(|| {
        let sum = |part: fn(&Reading) -> u32| readings.iter().map(part).fold(0, u32::saturating_add);
        [readings.len() as u32, sum(|reading| reading.load), sum(|reading| reading.cpu)]
    })
}

fn write_missing(missing: Missing, network: &Network) -> Value {
    json!([port_of(missing.by, network), port_of(missing.unit, network), missing.reason.name()])
}

fn read_missing(value: &Value, network: &Network) -> Option<Missing> {
    let unit = |index: usize| network.by_port(value.get(index)?.as_u64()?.try_into().ok()?);
    let is_late = value.get(2)?.as_str()? == "late";
    let reason = if is_late { MissingReason::Late } else { MissingReason::Silent };
    Some(Missing { by: unit(0)?, unit: unit(1)?, reason })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::plain_units;

    const CLOCK: SharedClock = SharedClock { origin_us: 1_000_000 };
    const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn network() -> Network {
        Network::new(plain_units(3, 2), &[(0, 1), (1, 2)]).unwrap()
    }

    fn message(kind: MessageKind, algorithm: Algorithm, purpose: Purpose) -> WaveMessage {
        let wave = WaveId { initiator: UnitId(0), number: 7 };
        let info = WaveInfo { algorithm, purpose, started_at: Instant::from_nanos(5_000_000) };
        WaveMessage::new(wave, info, kind, UnitId(1), UnitId(0))
    }

    #[test]
    fn every_message_kind_round_trips() {
        #[track_caller]
        fn check(mut message: WaveMessage, sums: [u32; 3], lists: [&[Word]; 3]) {
            message.sums = sums;
            message.lists = lists.map(|list| list.len() as u32);
            let words = lists.concat();
            let text = JsonCodec::default().write(&message, &words, (&network(), IP), CLOCK);
            let value: Value = serde_json::from_str(&text).unwrap();
            assert!(is_wave_message(&value, UnitId(0), &network()), "{text}");
            assert_eq!(
                value["sender"], "ws://127.0.0.1:8001/ws",
                "the sender should be an address to which other implementations can reply"
            );
            let read = JsonCodec::default().read(&value, UnitId(0), &network(), CLOCK, Instant::ZERO);
            assert_eq!(read, Some((message, words)), "{text}");
        }
        let readings: Vec<Word> = [
            Reading { unit: UnitId(1), parent: UnitId(0), load: 3, cpu: 2 },
            Reading { unit: UnitId(2), parent: UnitId(1), load: 1, cpu: 2 },
        ]
        .iter()
        .flat_map(|reading| reading.to_words())
        .collect();
        let missing = Missing { by: UnitId(1), unit: UnitId(2), reason: MissingReason::Late }.to_words();
        let units =
            |units: &[u32]| -> Vec<Word> { units.iter().map(|unit| Word::from_native(*unit)).collect() };
        check(message(MessageKind::Explore, Algorithm::Echo, Purpose::Rebalance), [0; 3], [&[]; 3]);
        let back = |purpose| message(MessageKind::Echo, Algorithm::Echo, purpose);
        check(back(Purpose::Count), [2, 4, 4], [&[], &missing, &[]]);
        check(back(Purpose::Status), [2, 4, 4], [&readings, &missing, &[]]);
        check(message(MessageKind::Late, Algorithm::Echo, Purpose::Status), [0; 3], [&[]; 3]);
        check(message(MessageKind::Heartbeat, Algorithm::Finn, Purpose::Tasks), [0; 3], [&[]; 3]);
        for algorithm in [Algorithm::Finn, Algorithm::Directed] {
            let lists = [&*units(&[0, 1]), &units(&[1]), &units(&[2])];
            check(message(MessageKind::Sets, algorithm, Purpose::Tasks), [4, 0, 0], lists);
        }
    }

    #[test]
    fn a_message_without_an_id_belongs_to_the_last_wave() {
        let (network, mut codec) = (network(), JsonCodec::default());
        let mut ours = message(MessageKind::Explore, Algorithm::Echo, Purpose::Status);
        (ours.from, ours.to) = (0, 1);
        let _ = codec.write(&ours, &[], (&network, IP), CLOCK);
        let back = json!({"route": "echo_back", "purpose": "status", "payload":
            {"name": "x", "load": 4, "cpu": 2, "port": 8001, "children": [
                {"name": "y", "load": 1, "cpu": 2, "port": 8002, "children": []}]}});
        let mut read = |value: &Value| codec.read(value, UnitId(0), &network, CLOCK, Instant::ZERO);
        let (message, words) = read(&back).unwrap();
        assert_eq!((message.wave_id(), message.sums), (ours.wave_id(), [2, 5, 4]));
        assert_eq!(Reading::from_words(&words).map(|reading| reading.parent.0).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(read(&back), None, "a second reply should be rejected");
        let address = "ws://localhost:8001/ws";
        let (own, _) = read(&json!({"route": "echo", "sender": address, "purpose": "status"})).unwrap();
        assert_eq!((own.wave_id().initiator, own.kind), (UnitId(1), MessageKind::Explore));
        let sets = json!({"route": "finn", "sender": 8001, "inc": [8001], "ninc": []});
        let numbers = [read(&sets), read(&sets)].map(|read| read.unwrap().0);
        assert_eq!(numbers.map(|message| message.sums[0]), [1, 2]);
        assert_eq!(numbers[0].wave, numbers[1].wave);
    }

    #[test]
    fn numbers_of_waves_without_an_id_wrap_within_their_range() {
        let mut codec = JsonCodec { unnamed: NUMBER_MAX - 1, ..JsonCodec::default() };
        let echo = json!({"route": "echo", "sender": 8001, "purpose": "status"});
        let mut read = |()| codec.read(&echo, UnitId(0), &network(), CLOCK, Instant::ZERO).unwrap().0;
        assert_eq!([(); 2].map(&mut read).map(|read| read.wave_id().number), [u32::MAX, UNNAMED_FROM + 1]);
    }

    #[test]
    fn invalid_wave_messages_are_rejected() {
        #[track_caller]
        fn check(text: &str) {
            let value: Value = serde_json::from_str(text).unwrap();
            let read = JsonCodec::default().read(&value, UnitId(0), &network(), CLOCK, Instant::ZERO);
            assert_eq!(read, None, "{text}");
        }
        check("null");
        check(r#"{"route":"echo"}"#);
        check(r#"{"route":"echo","sender":1}"#);
        check(r#"{"route":"pear","sender":8001}"#);
        check(r#"{"route":"echo","sender":8001,"purpose":"status","wave":"x"}"#);
        check(r#"{"route":"echo","sender":8001,"purpose":"status","wave":"0.99999999999","started_at":1}"#);
        check(r#"{"route":"echo_back","sender":8001,"purpose":"status","wave":"0.1","started_at":1}"#);
        check(r#"{"route":"finn","sender":8001,"purpose":"tasks","wave":"0.1","started_at":1,"number":-1}"#);
    }
}
