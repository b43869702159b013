//! Serves an axum router with hyper on a stream of Ringwise. All times come from the core, so the server also runs in a simulation.

use axum::Router;
use hyper::rt::{Sleep, Timer};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use ringwise::app::{Core, TcpStream};
use send_wrapper::SendWrapper;
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// A connection is closed if the head of its next request does not arrive within this time.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves one connection. A shutdown closes it after the current response.
pub async fn serve<S: 'static>(stream: TcpStream, core: Core<S>, router: Router) -> io::Result<()> {
    let router = TowerToHyperService::new(router);
    let service = service_fn(|request| async {
        let mut response = router.call(request).await?;
        // hyper's own Date header would come from the system clock.
        let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(core.wall_time().millis()));
        response.headers_mut().insert("date", date.try_into().expect("a date is ASCII"));
        Ok::<_, Infallible>(response)
    });
    let mut builder = http1::Builder::new();
    builder.auto_date_header(false).timer(CoreTimer::new(&core)).header_read_timeout(HEAD_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let result = match core.until_shutdown(&mut connection).await {
        Some(result) => result,
        None => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    // The app logs the error of a task. Resets, timeouts and malformed requests are not worth that.
    result.or_else(|error| if error.is_user() { Err(io::Error::other(error)) } else { Ok(()) })
}

/// Gives hyper the clock and the timers of a core. It panics if another thread uses it.
struct CoreTimer<S> {
    core: SendWrapper<Core<S>>,
    /// The same moment on both clocks. hyper only uses differences, so the real time has no effect.
    origin: (Instant, ringwise::Instant),
}

impl<S: 'static> CoreTimer<S> {
    fn new(core: &Core<S>) -> Self {
        Self { core: SendWrapper::new(core.clone()), origin: (Instant::now(), core.now()) }
    }
}

impl<S: 'static> Timer for CoreTimer<S> {
    fn now(&self) -> Instant {
        self.origin.0 + (self.core.now() - self.origin.1)
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(CoreSleep(SendWrapper::new(Box::pin(self.core.sleep(duration)))))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }
}

struct CoreSleep(SendWrapper<Pin<Box<dyn Future<Output = ()>>>>);

impl Sleep for CoreSleep {}

impl Future for CoreSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(cx)
    }
}
