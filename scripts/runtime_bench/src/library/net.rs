//! The cases of `net`. Both ends of a connection are on one core.

use super::rt::net::{TcpListener, TcpStream, UdpSocket, UnixStream, lookup_host};
use super::{Result, bind_unix, divide, spawn};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt, BufReader};

const ANY_PORT: &str = "127.0.0.1:0";
const SOCKET_PATH: &str = "runtime-bench-socket";
const SMALL: usize = 64;
const LARGE: usize = 64 * 1024;

cases! { count;
    "net-tcp-ping-pong-1" => exchange(tcp_pair().await?, SMALL, count).await?,
    "net-tcp-ping-pong-50" => divide(50, count, async |share| exchange(tcp_pair().await?, SMALL, share).await).await?,
    "net-tcp-ping-pong-large" => exchange(tcp_pair().await?, LARGE, count).await?,
    "net-tcp-lines" => {
        let (mut client, server) = tcp_pair().await?;
        let (mut server, mut line) = (BufReader::new(server), Vec::new());
        let lines = b"a line of some length\n".repeat(100);
        for _ in 0..count / 100 {
            AsyncWriteExt::write_all(&mut client, &lines).await?;
            for _ in 0..100 {
                assert_eq!(server.read_until(b'\n', &mut line).await?, lines.len() / 100);
                line.clear();
            }
        }
    },
    "net-tcp-connect" => {
        let listener = TcpListener::bind(ANY_PORT).await?;
        for _ in 0..count {
            let client = TcpStream::connect(listener.local_addr()?).await?;
            // A reset leaves no socket in TIME_WAIT.
            client.set_zero_linger()?;
            exchange((client, listener.accept().await?.0), 1, 1).await?;
        }
    },
    "net-tcp-bind" => for _ in 0..count {
        TcpListener::bind(ANY_PORT).await?;
    },
    "net-unix-ping-pong" => {
        let listener = bind_unix(SOCKET_PATH).await?;
        let pair = (UnixStream::connect(SOCKET_PATH).await?, listener.accept().await?.0);
        std::fs::remove_file(SOCKET_PATH)?;
        exchange(pair, SMALL, count).await?
    },
    "net-udp-ping-pong" => exchange_datagrams(1, count).await?,
    "net-udp-burst" => exchange_datagrams(32, count).await?,
    "net-lookup" => for _ in 0..count {
        assert!(lookup_host("localhost:80").await?.next().is_some());
    },
}

async fn tcp_pair() -> Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind(ANY_PORT).await?;
    let (client, server) = (TcpStream::connect(listener.local_addr()?).await?, listener.accept().await?.0);
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    Ok((client, server))
}

/// Sends messages of this size to a task that returns them.
async fn exchange<S: AsyncRead + AsyncWrite + Unpin + 'static>(
    pair: (S, S),
    bytes: usize,
    count: u64,
) -> Result {
    let (mut client, mut server) = pair;
    let echo = spawn(async move {
        let mut message = vec![0; bytes];
        for _ in 0..count {
            server.read_exact(&mut message).await?;
            server.write_all(&message).await?;
        }
        std::io::Result::Ok(server)
    });
    let mut message = vec![1; bytes];
    for _ in 0..count {
        client.write_all(&message).await?;
        client.read_exact(&mut message).await?;
    }
    let _server = echo.await??;
    drop(client);
    Ok(())
}

/// Like [`exchange`], with `burst` datagrams at a time.
async fn exchange_datagrams(burst: u64, count: u64) -> Result {
    let (client, server) = (UdpSocket::bind(ANY_PORT).await?, UdpSocket::bind(ANY_PORT).await?);
    client.connect(server.local_addr()?).await?;
    let mut message = [1; SMALL];
    let echo = spawn(async move {
        for _ in 0..count {
            let (length, peer) = server.recv_from(&mut message).await?;
            server.send_to(&message[..length], peer).await?;
        }
        std::io::Result::Ok(())
    });
    for _ in 0..count / burst {
        for _ in 0..burst {
            client.send(&message).await?;
        }
        for _ in 0..burst {
            assert_eq!(client.recv(&mut message).await?, SMALL);
        }
    }
    Ok(echo.await??)
}
