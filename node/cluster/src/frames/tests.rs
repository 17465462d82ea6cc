//! Two drivers over an in-memory connection.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use prost::Message;
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::codec::{Kind, MAX_PAYLOAD_BYTES, put_header};
use super::link::Pending;
use super::{Event, Handler, Link, Method, Responder, driver};

const SLOW: Duration = Duration::from_secs(100);
const LARGE_BYTES: usize = 5 << 20;

/// Echoes requests. It delays `slow`, and answers `large` with many bytes.
#[derive(Default)]
struct Echo {
    started: AtomicUsize,
    finished: AtomicUsize,
}

impl Handler for Echo {
    fn serve(&self, _: Method, request: Bytes, responder: Responder) -> io::Result<BoxFuture<'_, ()>> {
        Ok(Box::pin(async move {
            self.started.fetch_add(1, Ordering::Relaxed);
            if request == "slow" {
                responder.report_delay();
                sleep(SLOW).await;
            }
            self.finished.fetch_add(1, Ordering::Relaxed);
            let response = if request == "large" { vec![7; LARGE_BYTES] } else { request.to_vec() };
            responder.respond(&response, None);
        }))
    }
}

struct End {
    link: Arc<Link>,
    echo: Arc<Echo>,
    driver: JoinHandle<io::Result<()>>,
}

impl End {
    fn new(socket: DuplexStream) -> Self {
        let (link, echo) = (Arc::<Link>::default(), Arc::<Echo>::default());
        let handler: Arc<dyn Handler> = Arc::<Echo>::clone(&echo);
        Self { driver: tokio::spawn(driver::run(Box::new(socket), Arc::clone(&link), Some(handler))), link, echo }
    }

    fn pair() -> (Self, Self) {
        let (near, far) = duplex(4000);
        (Self::new(near), Self::new(far))
    }

    async fn send(&self, request: &[u8]) -> Option<Pending<'_>> {
        self.link.request(Method::Call, request.len(), |buffer| buffer.extend_from_slice(request)).await
    }

    async fn check_echo(&self, request: Vec<u8>) {
        assert!(self.send(&request).await.unwrap().event().await == response(&request));
    }
}

fn response(bytes: &[u8]) -> Event {
    Event::Response(bytes.to_vec().encode_to_vec().into())
}

#[tokio::test(start_paused = true)]
async fn both_ends_get_their_own_responses_while_both_fill_the_connection() {
    let (near, far) = End::pair();
    let requests = |byte: u8| (0..400).map(move |number| vec![byte; number * number]);
    let near_calls = join_all(requests(1).map(|request| near.check_echo(request)));
    join(near_calls, join_all(requests(2).map(|request| far.check_echo(request)))).await;
    assert!(near.send(&vec![0; MAX_PAYLOAD_BYTES + 1]).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_small_response_overtakes_a_large_one() {
    let (near, _far) = End::pair();
    let mut large = near.send(b"large").await.unwrap();
    near.check_echo(b"first".to_vec()).await;
    near.check_echo(b"second".to_vec()).await;
    assert!(large.event().now_or_never().is_none());
    assert!(large.event().await == response(&vec![7; LARGE_BYTES]));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_request_never_starts_or_is_dropped_at_the_peer() {
    let (near, far) = End::pair();
    drop(near.send(b"quick").await);
    assert_eq!(near.send(b"slow").await.unwrap().event().await, Event::Delayed);
    sleep(2 * SLOW).await;
    assert_eq!([&far.echo.started, &far.echo.finished].map(|count| count.load(Ordering::Relaxed)), [1, 0]);
    assert!(near.link.is_usable());
}

#[tokio::test(start_paused = true)]
async fn a_retired_connection_answers_its_open_requests_and_then_closes() {
    let (near, far) = End::pair();
    let open = [near.send(b"slow").await.unwrap(), far.send(b"slow").await.unwrap()];
    near.link.retire();
    assert!(near.send(b"late").await.is_none());
    for mut request in open {
        assert_eq!([request.event().await, request.event().await], [Event::Delayed, response(b"slow")]);
    }
    near.driver.await.unwrap().unwrap();
    far.driver.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_hung_peer_blocks_callers_and_is_first_avoided_and_then_disconnected() {
    let (socket, _hung) = duplex(4000);
    let (near, request) = (End::new(socket), vec![0; 1 << 20]);
    let mut written = near.send(&request).await.unwrap();
    let _queued = near.send(&request).await.unwrap();
    sleep(Duration::from_secs(4)).await;
    assert!(!near.link.is_usable() && !near.driver.is_finished());
    assert!(near.send(&request).await.is_none(), "it waits for room until the link closes");
    assert_eq!(written.event().await, Event::Disconnected);
}

#[tokio::test(start_paused = true)]
async fn a_malformed_frame_or_a_request_on_a_one_way_connection_closes_it() {
    let (mut too_large, mut request) = (Vec::new(), Vec::new());
    put_header(&mut too_large, Kind::Response, 0, MAX_PAYLOAD_BYTES + 1);
    put_header(&mut request, Kind::Request(Method::Call), 0, 0);
    for (input, cause) in [(vec![0; 20], "unknown kind"), (too_large, "too large"), (request, "takes none")] {
        let (socket, mut peer) = duplex(4000);
        peer.write_all(&input).await.unwrap();
        let error = driver::run(Box::new(socket), Arc::default(), None).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}
