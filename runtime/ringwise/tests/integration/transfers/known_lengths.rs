//! Reads of a known length, from senders that pause, trickle or stop short. The sender awaits a reply to each message, so no further input
//! can rescue a reader whose mark is too high.

use super::{disturbed, plain_pair, receive_part, size};
use crate::allocator::POISON;
use ringwise::net::TcpStream;
use ringwise::net::tcp::OwnedReadHalf;
use ringwise::{Rng, Seed, sleep, spawn, timeout};
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const MESSAGES: usize = 30;
const HANGS_AFTER: Duration = Duration::from_secs(120);

async fn send(mut to: TcpStream, messages: Vec<Vec<u8>>, mut rng: Rng) -> io::Result<()> {
    for (index, message) in messages.iter().enumerate() {
        let mut rest = &message[..];
        while !rest.is_empty() {
            let is_trickling = rng.below(8) == 0;
            for _ in 0..if is_trickling { 6 } else { 1 } {
                let length = if is_trickling { rng.between(1, 100) } else { rng.between(1, 200_000) };
                to.write_all(rest.split_off(..rest.len().min(length as usize)).unwrap()).await?;
                if is_trickling || rng.below(2) == 0 {
                    sleep(Duration::from_millis(1)).await;
                }
            }
        }
        if index + 1 < messages.len() {
            to.next_bytes(1).await?;
        }
    }
    to.shutdown().await
}

async fn read(from: &mut OwnedReadHalf, length: usize, is_borrowed: bool) -> io::Result<Vec<u8>> {
    if !is_borrowed {
        return from.next_bytes(length).await;
    }
    let mut buffer = vec![POISON; length];
    from.read_exact(&mut buffer).await.map(|_| buffer)
}

pub(super) async fn exchange(data: &[u8], seed: Seed) -> io::Result<()> {
    let mut rng = seed.stream("lengths");
    let message = |_| {
        let rest = &data[rng.below(1000) as usize..];
        rest[..rest.len().min(size(&mut rng) + rng.below(2) as usize * 100_000)].to_vec()
    };
    let messages: Vec<_> = (0..MESSAGES).map(message).collect();
    let [client, server] = plain_pair().await?;
    if rng.below(2) == 0 {
        // The buffer is smaller than a mark.
        server.set_recv_buffer_size(64_000)?;
    }
    let sender = spawn(send(client, messages.clone(), seed.stream("pauses")));
    let (mut from, mut replies) = server.into_split();
    let receiver = async {
        for (index, message) in messages.iter().enumerate() {
            let (announced, is_borrowed) = (message.len() + size(&mut rng), rng.below(2) == 0);
            if index + 1 == MESSAGES {
                let error =
                    read(&mut from, announced, is_borrowed).await.expect_err("the input is too short");
                assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
                return receive_part(&mut from, message, &mut rng).await;
            } else if rng.below(3) == 0 {
                let patience = Duration::from_millis(rng.below(10));
                assert!(timeout(patience, read(&mut from, announced, is_borrowed)).await.is_err());
                receive_part(&mut from, message, &mut rng).await?;
            } else {
                let bytes = loop {
                    if let Some(result) =
                        disturbed(&mut rng, read(&mut from, message.len(), is_borrowed)).await
                    {
                        break result?;
                    }
                };
                assert!(bytes == *message, "wrong bytes have arrived");
            }
            replies.write_all(b"!").await?;
        }
        unreachable!("the last message ends the loop")
    };
    timeout(HANGS_AFTER, receiver).await.expect("a read hangs")?;
    sender.await?
}

/// A program can thus tell a slow peer from an idle one after a timeout.
#[ringwise::test(seeds = 5)]
async fn dropped_read_reveals_the_input_below_its_mark() -> io::Result<()> {
    for is_borrowed in [false, true] {
        let [mut client, server] = plain_pair().await?;
        let (mut from, _replies) = server.into_split();
        let sender = spawn(async move {
            client.write_all(&vec![7; 500_000]).await?;
            client.flush().await?;
            sleep(Duration::from_secs(10)).await;
            client.write_all(b"slow").await.map(|()| client)
        });
        read(&mut from, 500_000, is_borrowed).await?;
        assert!(timeout(Duration::from_secs(60), read(&mut from, 100_000, is_borrowed)).await.is_err());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(from.try_read(&mut [0; 10])?, 4);
        sender.await??;
    }
    Ok(())
}
