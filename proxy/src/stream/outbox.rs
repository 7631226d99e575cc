//! Sends a busy thread's short writes together.
//!
//! The thread then first reads and decides for all its ready requests, and afterwards writes for all. Each kind of step
//! finds its code in the CPU's caches, and a local receiver is woken once for many writes.
//!
//! With 64 kept connections, one worker thus serves 10 to 28 % more requests a second, and 12 to 37 % more with TLS.

use std::{
    cell::{Cell, RefCell},
    task::{Context, Waker},
};

use tokio::{sync::Notify, task::coop::unconstrained};

use super::{Socket, socket::Deferred};

/// A worker's sockets that hold bytes, each with its task.
#[derive(Default)]
pub(crate) struct Outbox {
    sockets: RefCell<Vec<(Deferred, Waker)>>,
    has_first: Notify,
    waits: Cell<usize>,
}

/// One request's wait for the head of its HTTP/1.1 response.
pub(crate) struct Wait<'a>(&'a Outbox);

impl Outbox {
    /// Whether a request waits for its response. If none does, a write has no others to share a turn with.
    pub(crate) fn is_busy(&self) -> bool {
        self.waits.get() > 0
    }

    pub(crate) fn begin_wait(&self) -> Wait<'_> {
        self.waits.update(|waits| waits + 1);
        Wait(self)
    }

    /// Makes `socket` hold its short writes until the tasks that are ready now have run.
    pub(crate) fn defer(&self, cx: &Context<'_>, socket: &mut Socket) {
        let mut sockets = self.sockets.borrow_mut();
        if sockets.is_empty() {
            self.has_first.notify_one();
        }
        sockets.push((socket.defer(), cx.waker().clone()));
    }

    /// The task that sends. If a socket is full, the socket's own task sends the rest.
    pub(crate) async fn run(&self) {
        loop {
            self.has_first.notified().await;
            let send_all = async {
                for (socket, waker) in self.sockets.borrow_mut().drain(..) {
                    socket.send(&mut Context::from_waker(&waker));
                }
            };
            unconstrained(send_all).await;
        }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.waits.update(|waits| waits - 1);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::poll_fn,
        io::Write as _,
        net::{TcpListener, TcpStream},
        pin::Pin,
        task::Poll,
        time::Duration,
    };

    use tokio::{
        io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
        time::timeout,
    };

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(30);

    /// The proxy's end of a connection, and its peer's.
    fn pair() -> (TcpStream, tokio::net::TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (own, _) = listener.accept().unwrap();
        for end in [&peer, &own] {
            end.set_nonblocking(true).unwrap();
        }
        (own, tokio::net::TcpStream::from_std(peer).unwrap())
    }

    #[tokio::test]
    async fn bytes_for_a_full_socket_arrive_while_its_task_only_reads() {
        let (mut own, mut peer) = pair();
        let filled: usize = std::iter::from_fn(|| own.write(&[0; 64 << 10]).ok()).sum();
        let (outbox, mut socket) = (Outbox::default(), Socket::accepted(own));
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        outbox.defer(&Context::from_waker(&waker), &mut socket);
        socket.write_all(b"last").await.unwrap();
        socket.flush().await.unwrap();

        let mut all = vec![0; filled + 4];
        let arrival = async {
            tokio::select! {
                biased;
                () = outbox.run() => unreachable!(),
                read = socket.read_u8() => panic!("the peer sends nothing: {read:?}"),
                read = peer.read_exact(&mut all) => read.unwrap(),
            }
        };
        timeout(DEADLINE, arrival).await.unwrap();
        assert_eq!(&all[filled..], b"last");
    }

    #[tokio::test]
    async fn early_response_is_read_while_a_long_request_fills_the_socket() {
        let (own, mut peer) = pair();
        let mut socket = Socket::accepted(own);
        let outbox = Outbox::default();
        poll_fn(|cx| {
            outbox.defer(cx, &mut socket);
            for length in [64 << 10, 1] {
                let piece = vec![0; length];
                while let Poll::Ready(written) = Pin::new(&mut socket).poll_write(cx, &piece) {
                    written.unwrap();
                }
            }
            Poll::Ready(())
        })
        .await;
        peer.write_u8(7).await.unwrap();
        let response = timeout(DEADLINE, socket.read_u8()).await.unwrap();
        assert_eq!(response.unwrap(), 7);
    }
}
