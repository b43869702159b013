//! The replies to pipelined requests, which a stream holds back while its task waits for another core.

use ringwise::net::{TcpListener, TcpStream};
use ringwise::shards::Sharded;
use ringwise::sim::Faults;
use ringwise::time::{Duration, timeout};
use ringwise::{CoreId, spawn};
use std::future::pending;
use std::io;

/// Returns a client that has sent these bytes, and the other end of its connection.
async fn connect(requests: &[u8]) -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut client = TcpStream::connect(listener.local_addr()?).await?;
    client.write_all(requests).await?;
    Ok((client, listener.accept().await?.0))
}

async fn start_shards() -> io::Result<Sharded<()>> {
    Sharded::start_on_each_core(async |_| Ok(())).await
}

everywhere! {
    async fn reply_is_sent_although_the_next_call_never_ends() {
        let ((mut client, mut server), shards) = (connect(b"first\nsecond\n").await?, start_shards().await?);
        spawn(async move {
            server.next_line(10).await?;
            server.write_all(b"reply\n").await?;
            shards.call_partition(1, async |()| pending::<io::Result<()>>().await).await
        });
        assert_eq!(timeout(Duration::from_mins(1), client.next_line(10)).await??.unwrap(), b"reply");
        Ok(())
    }

    async fn held_reply_survives_a_close_and_a_move() {
        let shards = start_shards().await?;
        for moves in [false, true] {
            let (mut client, mut server) = connect(b"first\nsecond\n").await?;
            server.next_line(10).await?;
            server.write_all(b"reply\n").await?;
            shards.call_partition(1, async |()| Ok(())).await?;
            if moves {
                server.move_to(CoreId(1), async |_server| pending::<()>().await);
            } else {
                drop(server);
            }
            assert_eq!(timeout(Duration::from_mins(1), client.next_line(10)).await??.unwrap(), b"reply");
        }
        Ok(())
    }
}

#[ringwise::test(seeds = 3, cores = 2)]
async fn replies_to_a_pipeline_leave_together() -> io::Result<()> {
    let requests = b"request\n".repeat(200);
    let ((mut client, mut server), shards) = (connect(&requests).await?, start_shards().await?);
    spawn(async move {
        while server.next_line(10).await?.is_some() {
            shards.call_partition(1, async |()| Ok(())).await?;
            server.write_all(b"request\n").await?;
        }
        io::Result::Ok(())
    });
    let (mut replies, mut chunks) = (Vec::new(), 0);
    while replies != requests {
        replies.extend(client.next_chunk().await?.unwrap());
        chunks += 1;
    }
    assert!(chunks < 50, "{chunks}");
    Ok(())
}
