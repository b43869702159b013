//! The behaviour of UDP sockets that the simulator shares with Linux. `any` is a loopback address with port 0.

use crate::support::abandon;
use machine::errno::{EAFNOSUPPORT, EINVAL, EMSGSIZE, ENETUNREACH, Errno};
use ringwise::app::Result;
use ringwise::net::UdpSocket;
use ringwise::{spawn, timeout};
use std::collections::BTreeSet;
use std::io::ErrorKind::{AddrInUse, InvalidInput};
use std::net::Ipv6Addr;
use std::rc::Rc;
use std::time::Duration;

pub(super) async fn check_all(any: &str) -> Result<()> {
    datagrams_keep_their_boundaries(any).await?;
    dropped_socket_frees_its_port(any).await?;
    tasks_share_a_socket(any).await?;
    sockets_share_a_port(any).await?;
    flood_is_dropped_and_starves_nobody(any).await
}

async fn datagrams_keep_their_boundaries(any: &str) -> Result<()> {
    let (sender, receiver) = (UdpSocket::bind(any).await?, UdpSocket::bind(any).await?);
    let to = receiver.local_addr()?;
    let longest = if to.is_ipv4() { 65_507 } else { 65_527 };
    for (length, room) in [(0, 10), (20, 10), (5, 10), (longest, 70_000)] {
        let mut buffer = vec![0; room];
        abandon(receiver.recv_from(&mut buffer)).await;
        assert_eq!(sender.send_to(&vec![7; length], to).await?, length);
        let (read, from) = receiver.recv_from(&mut buffer).await?;
        assert!(buffer[..read] == vec![7; length.min(room)] && from == sender.local_addr()?);
    }
    assert_eq!(sender.send_to(&vec![0; longest + 1], to).await.unwrap_err().raw_os_error(), Some(EMSGSIZE.0));
    assert_eq!(UdpSocket::bind("no port").await.unwrap_err().kind(), InvalidInput);
    Ok(())
}

async fn dropped_socket_frees_its_port(any: &str) -> Result<()> {
    let mut socket = UdpSocket::bind(any).await?;
    let at = socket.local_addr()?;
    assert_eq!(UdpSocket::bind_shared(at).await.unwrap_err().kind(), AddrInUse);
    for _ in 0..10 {
        abandon(socket.recv_from(&mut [])).await;
        drop(socket);
        abandon(UdpSocket::bind(at)).await;
        socket = UdpSocket::bind(at).await?;
    }
    Ok(())
}

pub(super) async fn ipv6_wildcard_excludes_ipv4() -> Result<()> {
    let ipv4 = UdpSocket::bind("127.0.0.1:0").await?;
    let at = ipv4.local_addr()?;
    let ipv6 = UdpSocket::bind(("::", at.port())).await?;
    ipv4.send_to(b"4", at).await?;
    ipv4.recv_from(&mut []).await?;
    ipv6.send_to(b"6", ("::1", at.port())).await?;
    assert_eq!(ipv6.recv_from(&mut []).await?.1.ip(), Ipv6Addr::LOCALHOST);
    let mapped = ("::ffff:127.0.0.1", at.port());
    let errors = [
        ipv6.send_to(b"", at).await.err(),
        ipv6.send_to(b"", mapped).await.err(),
        ipv6.connect(at).await.err(),
        UdpSocket::bind(mapped).await.err(),
    ];
    assert_eq!(
        errors.map(|error| error?.raw_os_error().map(Errno)),
        [ENETUNREACH, ENETUNREACH, EAFNOSUPPORT, EINVAL].map(Some)
    );
    Ok(())
}

async fn tasks_share_a_socket(any: &str) -> Result<()> {
    let socket = Rc::new(UdpSocket::bind(any).await?);
    let exchange = |byte: u8| {
        let socket = socket.clone();
        spawn(async move {
            let mut buffer = [byte];
            socket.send_to(&buffer, socket.local_addr()?).await?;
            socket.recv_from(&mut buffer).await.map(|_| buffer[0])
        })
    };
    let mut received = BTreeSet::new();
    for task in (0..100).map(exchange).collect::<Vec<_>>() {
        assert!(received.insert(task.await??));
    }
    Ok(())
}

async fn sockets_share_a_port(any: &str) -> Result<()> {
    let first = UdpSocket::bind_shared(any).await?;
    let at = first.local_addr()?;
    assert_eq!(UdpSocket::bind(at).await.unwrap_err().kind(), AddrInUse);
    let servers = [(0, first), (1, UdpSocket::bind_shared(at).await?)].map(|(number, socket)| {
        spawn(async move {
            while let Ok((_, peer)) = socket.recv_from(&mut []).await {
                socket.send_to(&[number], peer).await.unwrap();
            }
        })
    });
    let mut answered = BTreeSet::new();
    while answered.len() < servers.len() {
        let client = UdpSocket::bind(any).await?;
        let mut number = [0];
        client.send_to(b"", at).await?;
        client.recv_from(&mut number).await?;
        answered.insert(number);
    }
    servers.iter().for_each(|server| server.abort());
    Ok(())
}

async fn flood_is_dropped_and_starves_nobody(any: &str) -> Result<()> {
    const COUNT: usize = 1000;
    let flooded = UdpSocket::bind(any).await?;
    let to = flooded.local_addr()?;
    let (sender, quiet) = (UdpSocket::bind(any).await?, UdpSocket::bind(any).await?);
    let flood = spawn(async move {
        let bytes = vec![0; 30_000];
        for _ in 0..COUNT {
            sender.send_to(&bytes, to).await.unwrap();
        }
    });
    quiet.send_to(b"", quiet.local_addr()?).await?;
    quiet.recv_from(&mut []).await?;
    let mut flood = std::pin::pin!(flood);
    assert!(timeout(Duration::ZERO, &mut flood).await.is_err(), "the quiet socket waited for the flood");
    flood.await?;
    let mut kept = 0;
    while timeout(Duration::from_millis(20), flooded.recv_from(&mut [])).await.is_ok() {
        kept += 1;
    }
    assert!(kept < COUNT);
    Ok(())
}
