//! The TLS state of one connection, implemented with the unbuffered API of rustls.
//!
//! Complete records are decrypted in the reactor's receive buffer. Only an incomplete record is kept, and its memory is
//! freed when the rest arrives, so an idle connection has no buffers.

use crate::aes_gcm::{self, LENT_BYTES_MIN};
use crate::errors::{describe, name_advice, refusal_for_plain_client};
use crate::key_exchange::ServerConfigs;
use crate::{certificate, resolver};
use machine::{Identity, TlsSession};
use reactor::tls::{Status, Stream};
use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};
use rustls::{ClientConfig, CommonState, Error, HandshakeKind};
use std::sync::Arc;
use std::task::Poll;

/// The connection fails if more than this many bytes of incomplete input must be buffered. A record has at most 18 KiB, but a handshake
/// message of up to 64 KiB may span many records.
const INCOMPLETE_MAX: usize = 80 * 1024;
/// When plaintext is encrypted, this many extra bytes are reserved for record headers and authentication tags. That is enough for four
/// records. If more space is needed, the buffer is enlarged and the encryption is retried.
const OVERHEAD_ESTIMATE: usize = 128;

/// Returns the endpoint that suits the input so far, once that holds a complete ClientHello.
type ChooseEndpoint<E> = Box<dyn Fn(&[u8]) -> Poll<Result<E, Error>> + Send>;

pub(crate) fn server(configs: Arc<ServerConfigs>) -> Result<Box<dyn Stream>, String> {
    let endpoint = UnbufferedServerConnection::new(configs.default.clone());
    let choose = move |input: &[u8]| configs.choose(input).map(UnbufferedServerConnection::new);
    RustlsStream::boxed(endpoint, Some(Box::new(choose)))
}

pub(crate) fn client(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> Result<Box<dyn Stream>, String> {
    RustlsStream::boxed(UnbufferedClientConnection::new(config, name), None)
}

/// The methods that rustls defines separately for clients and servers.
trait Endpoint: Send + 'static {
    type Data;
    const IS_SERVER: bool;
    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;
    fn common(&self) -> &CommonState;
}

impl Endpoint for UnbufferedServerConnection {
    type Data = ServerConnectionData;
    const IS_SERVER: bool = true;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }

    fn common(&self) -> &CommonState {
        self
    }
}

impl Endpoint for UnbufferedClientConnection {
    type Data = ClientConnectionData;
    const IS_SERVER: bool = false;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }

    fn common(&self) -> &CommonState {
        self
    }
}

struct RustlsStream<E> {
    endpoint: E,
    status: Status,
    /// The input that rustls has not consumed. These bytes must be passed to rustls again in the next call.
    incomplete: Vec<u8>,
    server_name: Option<Box<str>>,
    /// A server has this until the client's hello is complete. Its `endpoint` gets no input until then.
    choose_endpoint: Option<ChooseEndpoint<E>>,
}

impl<E: Endpoint> RustlsStream<E> {
    fn boxed(
        endpoint: Result<E, Error>,
        choose_endpoint: Option<ChooseEndpoint<E>>,
    ) -> Result<Box<dyn Stream>, String> {
        let endpoint = endpoint.map_err(|error| describe(&error))?;
        Ok(Box::new(Self {
            endpoint,
            status: Status::Handshaking,
            incomplete: Vec::new(),
            server_name: None,
            choose_endpoint,
        }))
    }

    /// Processes all complete records, and returns the number of bytes consumed.
    fn process(
        &mut self,
        input: &mut [u8],
        plaintext: &mut Vec<u8>,
        records: &mut Vec<u8>,
    ) -> Result<usize, Error> {
        let mut consumed = 0;
        loop {
            let UnbufferedStatus { discard, state } = self.endpoint.process(&mut input[consumed..]);
            consumed += discard;
            match state? {
                ConnectionState::ReadTraffic(mut traffic) => {
                    while let Some(record) = traffic.next_record().transpose()? {
                        consumed += record.discard;
                        plaintext.extend_from_slice(record.payload);
                    }
                }
                ConnectionState::EncodeTlsData(data) => encode(data, records),
                ConnectionState::TransmitTlsData(data) => data.done(),
                ConnectionState::PeerClosed | ConnectionState::Closed => {
                    self.status = Status::PeerClosed;
                    // RFC 8446, section 6.1, requires that data after `close_notify` is ignored.
                    return Ok(input.len());
                }
                _ => return Ok(consumed),
            }
        }
    }

    /// Processes new input together with the incomplete input that precedes it, and keeps the remainder.
    fn receive(
        &mut self,
        input: &mut [u8],
        plaintext: &mut Vec<u8>,
        records: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let mut gathered = std::mem::take(&mut self.incomplete);
        if gathered.is_empty() {
            let consumed = self.process(input, plaintext, records)?;
            self.incomplete.extend_from_slice(&input[consumed..]);
        } else {
            gathered.extend_from_slice(input);
            let consumed = self.process(&mut gathered, plaintext, records)?;
            if consumed < gathered.len() {
                gathered.drain(..consumed);
                self.incomplete = gathered;
            }
        }
        if self.incomplete.len() > INCOMPLETE_MAX { Err(Error::PeerSentOversizedRecord) } else { Ok(()) }
    }

    /// Like [`receive`](Self::receive), but copies only as much of `input` as the incomplete record lacks.
    fn receive_traffic(
        &mut self,
        input: &mut [u8],
        plaintext: &mut Vec<u8>,
        records: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let [_, _, _, high, low, payload @ ..] = &self.incomplete[..] else {
            return self.receive(input, plaintext, records);
        };
        let missing = usize::from(u16::from_be_bytes([*high, *low])).saturating_sub(payload.len());
        let (end_of_record, rest) = input.split_at_mut(missing.min(input.len()));
        self.receive(end_of_record, plaintext, records)?;
        if self.status == Status::Open { self.receive(rest, plaintext, records) } else { Ok(()) }
    }

    fn continue_handshake(
        &mut self,
        mut input: &mut [u8],
        plaintext: &mut Vec<u8>,
        records: &mut Vec<u8>,
    ) -> Result<(), Error> {
        if let Some(choose) = &self.choose_endpoint {
            self.incomplete.extend_from_slice(input);
            input = &mut [];
            let Poll::Ready(endpoint) = choose(&self.incomplete) else { return Ok(()) };
            self.endpoint = endpoint?;
            self.choose_endpoint = None;
        }
        let result = self.receive(input, plaintext, records);
        self.server_name = resolver::take_requested_name().or(self.server_name.take());
        result?;
        let common = self.endpoint.common();
        if common.is_handshaking() {
            return if self.status == Status::Handshaking {
                Ok(())
            } else {
                Err(Error::HandshakeNotComplete)
            };
        }
        // Check the client certificate's validity period when a session is resumed. Every resumed session yields a new
        // ticket, so a client could otherwise use an expired certificate forever.
        if E::IS_SERVER
            && common.handshake_kind() == Some(HandshakeKind::Resumed)
            && let Some(der) = self.peer_certificate()
        {
            certificate::check_validity(&certificate::parse(der)?, UnixTime::now())?;
        }
        if self.status == Status::Handshaking {
            self.status = Status::Open;
        }
        Ok(())
    }

    /// Appends the alert that rustls has queued after an error.
    fn write_alert(&mut self, records: &mut Vec<u8>) {
        while self.endpoint.common().wants_write()
            && let Ok(ConnectionState::EncodeTlsData(data)) = self.endpoint.process(&mut []).state
        {
            encode(data, records);
        }
    }

    /// Appends the records that `write` produces. They are expected to hold `plaintext_len` bytes.
    fn write_records(
        &mut self,
        plaintext_len: usize,
        records: &mut Vec<u8>,
        write: impl Fn(&mut WriteTraffic<'_, E::Data>, &mut [u8]) -> Result<usize, EncryptError>,
    ) -> Result<(), String> {
        let Ok(ConnectionState::WriteTraffic(mut traffic)) =
            self.endpoint.process(&mut self.incomplete).state
        else {
            return Err("the connection cannot send any more".into());
        };
        let start = records.len();
        records.resize(start + plaintext_len + OVERHEAD_ESTIMATE, 0);
        let mut written = write(&mut traffic, &mut records[start..]);
        if let Err(EncryptError::InsufficientSize(needed)) = written {
            records.resize(start + needed.required_size, 0);
            written = write(&mut traffic, &mut records[start..]);
        }
        records.truncate(start + written.as_ref().unwrap_or(&0));
        written.map(drop).map_err(|error| error.to_string())
    }

    fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.endpoint.common().peer_certificates()?.first()
    }
}

/// Appends a handshake record or an alert to `records`. The first call of `data.encode` has an empty buffer and only serves to learn the
/// record's size.
fn encode<Data>(mut data: EncodeTlsData<'_, Data>, records: &mut Vec<u8>) {
    if let Err(EncodeError::InsufficientSize(needed)) = data.encode(&mut []) {
        let start = records.len();
        records.resize(start + needed.required_size, 0);
        data.encode(&mut records[start..]).expect("the buffer has the required size");
    }
}

impl<E: Endpoint> Stream for RustlsStream<E> {
    fn into_send(self: Box<Self>) -> Option<Box<dyn Stream + Send>> {
        Some(self)
    }

    fn decrypt(
        &mut self,
        input: &mut [u8],
        plaintext: &mut Vec<u8>,
        records: &mut Vec<u8>,
    ) -> Result<Status, String> {
        if self.choose_endpoint.is_some()
            && self.incomplete.is_empty()
            && let Some(refusal) = input.first().copied().and_then(refusal_for_plain_client)
        {
            records.extend_from_slice(refusal);
            return Err("the peer does not speak TLS".into());
        }
        let result = match self.status {
            Status::Handshaking => self.continue_handshake(input, plaintext, records),
            Status::Open => self.receive_traffic(input, plaintext, records),
            Status::PeerClosed => Ok(()),
        };
        if let Err(error) = result {
            self.write_alert(records);
            return Err(describe(&error) + name_advice(&error));
        }
        Ok(self.status)
    }

    fn encrypt(&mut self, plaintext: &[u8], records: &mut Vec<u8>) -> Result<(), String> {
        let encrypt =
            |traffic: &mut WriteTraffic<'_, E::Data>, into: &mut [u8]| traffic.encrypt(plaintext, into);
        if plaintext.len() >= LENT_BYTES_MIN
            && self.endpoint.common().negotiated_cipher_suite().is_some_and(aes_gcm::is_replaced)
        {
            aes_gcm::seal_into(records, plaintext.len(), |output| self.write_records(0, output, encrypt))
        } else {
            self.write_records(plaintext.len(), records, encrypt)
        }
    }

    fn close(&mut self, records: &mut Vec<u8>) -> Result<(), String> {
        self.write_records(0, records, |traffic, into| traffic.queue_close_notify(into))
    }

    fn buffered_bytes(&self) -> usize {
        self.incomplete.len()
    }

    fn session(&self) -> TlsSession {
        let mut session = TlsSession::default();
        session.server_name = self.server_name.clone();
        session.protocol =
            self.endpoint.common().alpn_protocol().map(|name| String::from_utf8_lossy(name).into());
        if let Some(der) = self.peer_certificate() {
            let subject =
                certificate::parse(der).map(|parsed| certificate::holder(&parsed)).unwrap_or_default();
            session.identity = Some(Identity { subject: subject.into() });
            session.certificate = Some(der.as_ref().into());
        }
        session
    }
}
