//! A tonic client and server with deadlines, on simulated nodes.

use bytes::{Buf, BufMut};
use hyper_util::rt::TokioIo;
use ringwise::net::{Connector, SendStream, TcpListener};
use ringwise::world::World;
use ringwise::{sometimes, task};
use std::convert::Infallible;
use std::fmt::Write as _;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Request, Response, Status, client, server};
use tower::service_fn;

const DEADLINE: Duration = Duration::from_millis(200);

/// Each message is a number, so the test needs no generated code.
#[derive(Clone, Copy)]
struct Numbers;

/// tonic's server needs its trait `Connected`.
struct Accepted(SendStream);

#[test]
fn calls_with_deadlines_repeat_under_faults() {
    crate::assert_repeats(async |world: World| {
        world.node("server", serve);
        let channel = channel();
        let mut seen = String::new();
        let began = Instant::now();
        for _ in 0..20 {
            let millis = task::random() % 300;
            let outcome = call(&channel, millis).await.map_err(|status| status.code());
            let is_late = Duration::from_millis(millis) > DEADLINE + Duration::from_millis(30);
            assert!(outcome.is_err() || outcome == Ok(millis), "{outcome:?}");
            sometimes("a call succeeds", outcome.is_ok());
            sometimes("a deadline passes", is_late && outcome == Err(Code::Cancelled));
            sometimes("the server is unavailable", outcome == Err(Code::Unavailable));
            writeln!(seen, "{:?} {outcome:?}", began.elapsed()).unwrap();
        }
        world.stop_faults().await;
        while call(&channel, 0).await.is_err() {
            sleep(DEADLINE).await;
        }
        let began = Instant::now();
        assert_eq!(call(&channel, 60_000).await.unwrap_err().code(), Code::Cancelled);
        sometimes("a deadline is exact", began.elapsed().abs_diff(DEADLINE) < Duration::from_millis(2));
        seen
    });
}

/// Each call sleeps for its number of milliseconds, and returns that number.
async fn serve() -> anyhow::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    let incoming = futures_util::stream::unfold(listener, async |listener| {
        Some((listener.accept().await.map(|(stream, _)| Accepted(stream.into_send())), listener))
    });
    let method = service_fn(async |request: Request<u64>| {
        sleep(Duration::from_millis(*request.get_ref())).await;
        Ok(Response::new(request.into_inner()))
    });
    let service = service_fn(move |request| async move {
        Ok::<_, Infallible>(server::Grpc::new(Numbers).unary(method, request).await)
    });
    Ok(Server::builder().serve_with_incoming(service, incoming).await?)
}

fn channel() -> Channel {
    let connector = Connector::current();
    let connect = service_fn(move |_| {
        let stream = connector.connect("server:7000");
        async { stream.await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://server")
        .connect_timeout(DEADLINE)
        .http2_keep_alive_interval(Duration::from_secs(1))
        .keep_alive_timeout(Duration::from_secs(1))
        .connect_with_connector_lazy(connect)
}

async fn call(channel: &Channel, millis: u64) -> Result<u64, Status> {
    let mut client = client::Grpc::new(channel.clone());
    client.ready().await.map_err(|error| Status::from_error(error.into()))?;
    let mut request = Request::new(millis);
    request.set_timeout(DEADLINE);
    Ok(client.unary(request, "/Sleeper/Sleep".try_into().unwrap(), Numbers).await?.into_inner())
}

impl Codec for Numbers {
    type Encode = u64;
    type Decode = u64;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Numbers {
    type Item = u64;
    type Error = Status;

    fn encode(&mut self, number: u64, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_u64(number);
        Ok(())
    }
}

impl Decoder for Numbers {
    type Item = u64;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<u64>, Status> {
        Ok(Some(from.get_u64()))
    }
}

impl Connected for Accepted {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, into)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
