//! Passes orders to a backend, over a connection that it reuses.
//!
//! An order is a line. Its reply is the backend's receipt, `refused` if the order was certainly not executed, or `unknown`.

use crate::bugs::Bug;
use crate::read_line;
use ringwise::net::{TcpListener, TcpStream};
use ringwise::time::{Duration, timeout};
use std::io;

const TIMEOUT: Duration = Duration::from_millis(20);

pub(super) async fn main() -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    let mut idle = None;
    loop {
        let (mut client, _) = listener.accept().await?;
        let Ok(order) = read_line(&mut client).await else { continue };
        let reply = forward(&order, &mut idle).await;
        let _ = client.write_all(format!("{reply}\n").as_bytes()).await;
    }
}

async fn forward(order: &str, idle: &mut Option<TcpStream>) -> String {
    let connection = match idle.take() {
        Some(backend) => Ok(Ok(backend)),
        None => timeout(TIMEOUT, TcpStream::connect("backend:7000")).await,
    };
    let Ok(Ok(mut backend)) = connection else { return "refused".into() };
    let exchange = async {
        backend.write_all(format!("{order}\n").as_bytes()).await?;
        read_line(&mut backend).await
    };
    let outcome =
        if Bug::NoTimeout.is_planted() { Ok(exchange.await) } else { timeout(TIMEOUT, exchange).await };
    match outcome {
        Ok(Ok(receipt)) => {
            *idle = Some(backend);
            receipt
        }
        Err(_) if Bug::TimeoutAsFailure.is_planted() => "refused".into(),
        Err(_) if Bug::StaleReply.is_planted() => {
            *idle = Some(backend);
            "unknown".into()
        }
        // The backend may still execute the order and reply, so the connection is closed.
        Ok(Err(_)) | Err(_) => "unknown".into(),
    }
}
