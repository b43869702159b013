//! The contract that both drivers keep.

use super::*;
use crate::io_uring::Op;
use crate::timers::clock;
use socket2::{Domain, SockAddr, Socket, Type};
use std::io::Write as _;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

const BUFFERS: u16 = 4;
const BUFFER_BYTES: usize = 64;

struct Tested {
    ring: Ring,
    buffers: ReceiveBuffers,
}

impl Tested {
    fn poll(&mut self) -> Option<Completion> {
        let mut taken = Vec::new();
        self.ring.enter(Some(Duration::from_millis(2)));
        self.ring.take_completions(&mut taken, 1, &mut self.buffers);
        taken.pop().filter(|completion| completion.tag.op != Op::Cancel)
    }

    fn next(&mut self) -> Completion {
        (0..30_000).find_map(|_| self.poll()).expect("a request should complete")
    }

    fn expect_end(&mut self, op: Op, result: i32) {
        let completion = self.next();
        assert_eq!((completion.tag.op, completion.result, completion.more), (op, result, false));
    }

    fn expect_nothing(&mut self) {
        let completion = (0..5).find_map(|_| self.poll());
        assert!(completion.is_none() && self.ring.is_quiet(), "{completion:?}");
    }
}

fn on_both_drivers(test: impl Fn(&mut Tested)) {
    let epoll = Ring::Epoll(Epoll::new().unwrap().into());
    for ring in Uring::for_test().map(Ring::Uring).into_iter().chain([epoll]) {
        println!("with epoll: {}", ring.is_epoll());
        let buffers = ReceiveBuffers::new(BUFFERS, BUFFER_BYTES).unwrap();
        if let Ring::Uring(uring) = &ring {
            buffers.register(uring).unwrap();
        }
        test(&mut Tested { ring, buffers });
    }
}

fn tag(op: Op) -> Tag {
    Tag::new(op, 1, 1)
}

fn tcp_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    (TcpStream::connect(listener.local_addr().unwrap()).unwrap(), listener.accept().unwrap().0)
}

#[test]
fn input_that_arrives_with_its_fin_is_read_to_the_end() {
    on_both_drivers(|tested| {
        let (near, mut far) = tcp_pair();
        tested.ring.receive(near.as_raw_fd(), u32::MAX, tag(Op::Receive));
        tested.expect_nothing();
        far.write_all(b"hello").unwrap();
        far.shutdown(Shutdown::Write).unwrap();
        let data = tested.next();
        assert_eq!(tested.buffers.bytes(data.buffer.unwrap(), data.result as usize), b"hello");
        tested.expect_end(Op::Receive, 0);
    });
}

#[test]
fn a_receive_ends_without_buffers_and_the_next_one_gets_the_rest() {
    on_both_drivers(|tested| {
        let (near, mut far) = tcp_pair();
        far.write_all(&[7; BUFFERS as usize * BUFFER_BYTES + 3]).unwrap();
        tested.ring.receive(near.as_raw_fd(), u32::MAX, tag(Op::Receive));
        let mut used: Vec<_> = (0..BUFFERS).map(|_| tested.next().buffer.unwrap()).collect();
        used.sort_unstable();
        assert!(used.into_iter().eq(0..BUFFERS));
        tested.expect_end(Op::Receive, -libc::ENOBUFS);
        tested.buffers.give_back(2, BUFFER_BYTES);
        tested.buffers.publish(1);
        tested.ring.receive_once(near.as_raw_fd(), tag(Op::Receive));
        tested.expect_end(Op::Receive, 3);
    });
}

#[test]
fn the_requests_of_one_descriptor_end_separately_and_once() {
    on_both_drivers(|tested| {
        let (near, mut far) = tcp_pair();
        let mut into = [0; 8];
        // SAFETY: `into` is next used after the completion.
        unsafe {
            tested.ring.receive_into(near.as_raw_fd(), into.as_mut_ptr(), into.len(), tag(Op::ReceiveLarge))
        };
        tested.ring.poll_changes(near.as_raw_fd(), 0, tag(Op::Hangup));
        for _ in 0..2 {
            tested.ring.poll_once(near.as_raw_fd(), libc::POLLOUT, tag(Op::Writable));
            tested.expect_end(Op::Writable, libc::POLLOUT.into());
        }
        for op in [Op::Hangup, Op::Hangup, Op::Writable] {
            tested.ring.cancel(tag(op));
        }
        tested.expect_end(Op::Hangup, -libc::ECANCELED);
        tested.expect_nothing();
        far.write_all(b"abc").unwrap();
        tested.expect_end(Op::ReceiveLarge, 3);
        assert!(into.starts_with(b"abc"));
    });
}

#[test]
fn a_reused_descriptor_number_gets_no_event_of_its_earlier_socket() {
    on_both_drivers(|tested| {
        let (old, old_peer) = UnixStream::pair().unwrap();
        let (new, _new_peer) = UnixStream::pair().unwrap();
        let number = old.try_clone().unwrap();
        tested.ring.poll_once(number.as_raw_fd(), libc::POLLOUT, tag(Op::Writable));
        tested.next();
        // SAFETY: both descriptors are open, and `number` owns the result.
        unsafe { libc::dup3(new.as_raw_fd(), number.as_raw_fd(), libc::O_CLOEXEC) };
        tested.ring.poll_changes(number.as_raw_fd(), 0, tag(Op::Hangup));
        drop(old_peer);
        tested.expect_nothing();
    });
}

#[test]
fn with_epoll_a_connect_waits_for_room_in_the_backlog_of_a_unix_socket() {
    let buffers = ReceiveBuffers::new(BUFFERS, BUFFER_BYTES).unwrap();
    let mut tested = Tested { ring: Ring::Epoll(Epoll::new().unwrap().into()), buffers };
    let address = SockAddr::unix(format!("\0driver-test-{}", std::process::id())).unwrap();
    let [listener, first, second] = [(); 3].map(|()| Socket::new(Domain::UNIX, Type::STREAM, None).unwrap());
    listener.bind(&address).unwrap();
    listener.listen(0).unwrap();
    first.connect(&address).unwrap();
    // SAFETY: `address` lives until after the completion.
    unsafe {
        tested.ring.connect(second.as_raw_fd(), address.as_ptr().cast(), address.len(), tag(Op::Connect))
    };
    tested.expect_nothing();
    listener.accept().unwrap();
    tested.expect_end(Op::Connect, 0);
}

#[test]
fn disk_operations_report_their_length_or_their_error() {
    on_both_drivers(|tested| {
        for (path, result) in [("/dev/null", 5), ("/dev/full", -libc::ENOSPC)] {
            let file = std::fs::File::create(path).unwrap();
            // SAFETY: the bytes are static.
            unsafe { tested.ring.write_at(file.as_raw_fd(), b"hello", 0, false, tag(Op::Disk)) };
            tested.expect_end(Op::Disk, result);
            tested.ring.sync(file.as_raw_fd(), true, tag(Op::Disk));
            tested.expect_end(Op::Disk, -libc::EINVAL);
        }
    });
}

/// A missed deadline would make the test hang for a day.
#[test]
fn a_sleep_ends_by_its_deadline_whatever_earlier_sleeps_have_asked_for() {
    on_both_drivers(|tested| {
        let (near, mut far) = tcp_pair();
        far.write_all(b"x").unwrap();
        for millis in [5, 1, 20, 20] {
            tested.ring.poll_once(near.as_raw_fd(), libc::POLLIN, tag(Op::Readable));
            let now = clock::instant();
            tested.ring.sleep(now, now + Duration::from_secs(86_400));
            assert_eq!(tested.next().tag.op, Op::Readable);

            let deadline = clock::instant() + Duration::from_millis(millis);
            let enters = tested.ring.enters();
            while clock::instant() < deadline {
                tested.ring.sleep(clock::instant(), deadline);
                let mut taken = Vec::new();
                tested.ring.take_completions(&mut taken, 10, &mut tested.buffers);
                assert!(taken.is_empty(), "{taken:?}");
            }
            assert!(tested.ring.enters() <= enters + 2, "the core would spin");
        }
    });
}
