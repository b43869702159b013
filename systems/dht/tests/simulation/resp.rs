//! Requests and replies as values, and a client's end of a connection.

use machine::{NodeId, Service};
use sim::{Client, Listener, Simulation};
use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Deref;
use std::rc::Rc;
use wire::Outcome;
use wire::resp::{Replies, ReplyLimits, Version};

/// A byte string that is cheap to clone and readable in a failure message.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bytes(Rc<[u8]>);

impl Bytes {
    pub(crate) fn new(bytes: impl AsRef<[u8]>) -> Self {
        Self(bytes.as_ref().into())
    }
}

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Borrow<[u8]> for Bytes {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.len() {
            1..=24 => write!(f, "{}", self.escape_ascii()),
            length => write!(f, "{}({length} bytes)", self[..length.min(8)].escape_ascii()),
        }
    }
}

/// A command's name and arguments.
#[derive(Clone, Debug)]
pub(crate) struct Command(pub(crate) Vec<Bytes>);

impl Command {
    /// Splits `text` at every space. Each character is converted to the single byte that equals its code point, so arguments can be binary.
    pub(crate) fn new(text: &str) -> Self {
        let encode = |word: &str| Bytes(word.chars().map(|character| character as u8).collect());
        Self(text.split(' ').map(encode).collect())
    }

    pub(crate) fn words(&self) -> Vec<&[u8]> {
        self.0.iter().map(Bytes::deref).collect()
    }
}

/// The unit that a server executes atomically.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Command(Command),
    /// The commands between `MULTI` and `EXEC`.
    Transaction(Vec<Command>),
}

impl Request {
    pub(crate) fn command(text: &str) -> Self {
        Self::Command(Command::new(text))
    }

    pub(crate) fn transaction(texts: &[String]) -> Self {
        Self::Transaction(texts.iter().map(|text| Command::new(text)).collect())
    }

    pub(crate) fn commands(&self) -> &[Command] {
        match self {
            Self::Command(command) => std::slice::from_ref(command),
            Self::Transaction(commands) => commands,
        }
    }

    /// The replies to `MULTI` and to the queued commands, which precede the result.
    pub(crate) fn confirmations(&self) -> Vec<Reply> {
        match self {
            Self::Command(_) => Vec::new(),
            Self::Transaction(commands) => {
                [vec![Reply::ok()], vec![Reply::Status("QUEUED".into()); commands.len()]].concat()
            }
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.commands().iter().for_each(|command| wire::resp::write_request(&mut bytes, &command.words()));
        match self {
            Self::Command(_) => bytes,
            Self::Transaction(_) => [b"MULTI\r\n", &bytes[..], b"EXEC\r\n"].concat(),
        }
    }
}

/// A reply that was received, or one that the model expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Nil,
    Integer(i64),
    Bulk(Bytes),
    Status(String),
    Error(String),
    Array(Vec<Reply>),
    /// Used only in expectations: a null that RESP2 encodes as an array.
    NilArray,
    /// Used only in expectations: a count that may include expired items.
    AtLeast(i64),
    /// Used only in expectations: fields and values in any order.
    Pairs(BTreeMap<Bytes, Bytes>),
    /// Used only in expectations: strings in any order.
    Members(BTreeSet<Bytes>),
    /// Used only in expectations: a reply that differs between the protocols. It holds the RESP2 reply and the encoded RESP3 reply.
    ByVersion(Box<Reply>, Bytes),
}

impl Reply {
    pub(crate) fn ok() -> Self {
        Self::Status("OK".into())
    }

    pub(crate) fn count(count: impl Into<usize>) -> Self {
        Self::Integer(count.into() as i64)
    }

    pub(crate) fn optional(value: Option<Bytes>) -> Self {
        value.map_or(Self::Nil, Self::Bulk)
    }

    pub(crate) fn strings(values: impl IntoIterator<Item = Bytes>) -> Self {
        Self::Array(values.into_iter().map(Self::Bulk).collect())
    }

    /// Returns an expectation that is this reply in RESP2, and `head` followed by `items` in RESP3.
    pub(crate) fn or_in_resp3(self, head: &str, items: impl IntoIterator<Item = Self>) -> Self {
        let mut bytes = format!("{head}\r\n").into_bytes();
        items.into_iter().for_each(|item| item.encode(Version::Three, &mut bytes));
        Self::ByVersion(Box::new(self), Bytes::new(bytes))
    }

    /// Whether `received` is a reply that this expectation allows.
    pub(crate) fn allows(&self, received: &Self) -> bool {
        match (self, received) {
            (Self::NilArray, Self::Nil) => true,
            (Self::ByVersion(expected, _), _) => expected.allows(received),
            (Self::AtLeast(least), Self::Integer(count)) => count >= least,
            (Self::Pairs(pairs), Self::Array(items)) => {
                items.len() == 2 * pairs.len() && *pairs == received.pairs()
            }
            (Self::Members(members), Self::Array(items)) => {
                items.len() == members.len() && *members == items.iter().map(Self::bytes).collect()
            }
            (Self::Array(expected), Self::Array(items)) => {
                expected.len() == items.len()
                    && expected.iter().zip(items).all(|(one, item)| one.allows(item))
            }
            _ => self == received,
        }
    }

    #[track_caller]
    pub(crate) fn items(&self) -> &[Self] {
        let Self::Array(items) = self else { panic!("{self:?} is not an array") };
        items
    }

    #[track_caller]
    pub(crate) fn bytes(&self) -> Bytes {
        let Self::Bulk(bytes) = self else { panic!("{self:?} is not a string") };
        bytes.clone()
    }

    /// The value of an integer or of a decimal string. A null counts as 0.
    #[track_caller]
    pub(crate) fn number(&self) -> i64 {
        match self {
            Self::Nil => 0,
            Self::Integer(number) => *number,
            _ => wire::resp::integer(&self.bytes()).expect("the string is a number"),
        }
    }

    pub(crate) fn pairs(&self) -> BTreeMap<Bytes, Bytes> {
        self.items().chunks(2).map(|pair| (pair[0].bytes(), pair[1].bytes())).collect()
    }

    /// Appends the encoded reply to `out`. It does not use the server's encoder, so that the tests can detect bugs in that encoder.
    pub(crate) fn encode(&self, version: Version, out: &mut Vec<u8>) {
        match self {
            Self::Nil | Self::NilArray if version == Version::Three => out.extend(b"_\r\n"),
            Self::ByVersion(_, bytes) if version == Version::Three => out.extend_from_slice(bytes),
            Self::ByVersion(reply, _) => reply.encode(version, out),
            Self::Nil => out.extend(b"$-1\r\n"),
            Self::NilArray => out.extend(b"*-1\r\n"),
            Self::Integer(number) => out.extend(format!(":{number}\r\n").bytes()),
            Self::Bulk(bytes) => {
                out.extend([format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat())
            }
            Self::Status(text) => out.extend(format!("+{text}\r\n").bytes()),
            Self::Error(text) => out.extend(format!("-{text}\r\n").bytes()),
            Self::Array(items) => {
                out.extend(format!("*{}\r\n", items.len()).bytes());
                items.iter().for_each(|item| item.encode(version, out));
            }
            Self::AtLeast(_) | Self::Pairs(_) | Self::Members(_) => {
                panic!("{self:?} has more than one encoding")
            }
        }
    }

    fn from_wire(reply: wire::resp::Reply<'_>) -> Self {
        use wire::resp::Reply as Wire;
        match reply {
            Wire::Null => Self::Nil,
            Wire::Integer(number) => Self::Integer(number),
            Wire::Bulk(bytes) => Self::Bulk(Bytes::new(bytes)),
            Wire::Simple(text) => Self::Status(String::from_utf8_lossy(text).into()),
            Wire::Error(text) => Self::Error(String::from_utf8_lossy(text).into()),
            Wire::Array(items) => Self::Array(items.iter().map(Self::from_wire).collect()),
            other => panic!("{other:?} is not a reply of RESP2"),
        }
    }
}

/// A client that speaks RESP2.
pub(crate) struct Connection {
    pub(crate) client: Client,
    parser: Replies,
    unparsed: Vec<u8>,
    replies: Vec<Reply>,
}

impl Connection {
    pub(crate) fn open(simulation: &mut Simulation<impl Service>) -> Self {
        Self::to(simulation, NodeId(0))
    }

    pub(crate) fn to(simulation: &mut Simulation<impl Service>, node: NodeId) -> Self {
        Self::to_listener(simulation, node, Listener::Nth(0))
    }

    pub(crate) fn to_listener(
        simulation: &mut Simulation<impl Service>,
        node: NodeId,
        listener: Listener,
    ) -> Self {
        let parser = Replies::new(ReplyLimits::default());
        Self { client: simulation.connect(node, listener), parser, unparsed: Vec::new(), replies: Vec::new() }
    }

    pub(crate) fn send(&self, simulation: &mut Simulation<impl Service>, requests: &[Request]) {
        simulation.send(self.client, requests.iter().flat_map(Request::encode).collect::<Vec<u8>>());
    }

    /// Returns the result of `request`, or `None` if the result has not arrived yet. `request` must be the oldest unanswered request.
    pub(crate) fn poll(
        &mut self,
        simulation: &mut Simulation<impl Service>,
        request: &Request,
    ) -> Option<Reply> {
        if !simulation.received(self.client).is_empty() {
            self.unparsed.extend(simulation.take_received(self.client));
            self.parse();
        }
        if self.replies.is_empty() {
            return None;
        }
        let expected = request.confirmations();
        if self.replies.len() <= expected.len() {
            return None;
        }
        let confirmations: Vec<Reply> = self.replies.drain(..expected.len()).collect();
        let result = self.replies.remove(0);
        let is_discarded = matches!(&result, Reply::Error(text) if text.starts_with("EXECABORT"))
            || confirmations.iter().chain([&result]).all(|reply| matches!(reply, Reply::Error(_)));
        match confirmations.iter().zip(&expected).find(|(received, expected)| received != expected) {
            None => Some(result),
            // The error of a queued command explains more than the EXECABORT that it causes.
            Some((error @ Reply::Error(_), _)) if is_discarded => Some(error.clone()),
            Some(_) => panic!("{request:?} got {confirmations:?} and then {result:?}"),
        }
    }

    /// Waits for the result of `request`, which must be the oldest unanswered one.
    #[track_caller]
    pub(crate) fn receive(&mut self, simulation: &mut Simulation<impl Service>, request: &Request) -> Reply {
        loop {
            if let Some(reply) = self.poll(simulation, request) {
                return reply;
            }
            let has_input = |simulation: &Simulation<_>| !simulation.received(self.client).is_empty();
            assert!(simulation.run_within(simulation.patience(), has_input), "{request:?} got no reply");
        }
    }

    /// Sends a pipeline and waits for its results.
    #[track_caller]
    pub(crate) fn ask(
        &mut self,
        simulation: &mut Simulation<impl Service>,
        requests: &[Request],
    ) -> Vec<Reply> {
        self.send(simulation, requests);
        requests.iter().map(|request| self.receive(simulation, request)).collect()
    }

    fn parse(&mut self) {
        let mut start = 0;
        loop {
            match self.parser.next(&self.unparsed[start..]) {
                Outcome::Done { value, used } => {
                    self.replies.push(Reply::from_wire(value));
                    start += used;
                }
                Outcome::Partial { .. } => break,
                Outcome::Fault(fault) => panic!("{fault}"),
            }
        }
        self.unparsed.drain(..start);
    }
}
