//! The rate at which one stream or one flow of datagrams arrives.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::socket::{setsockopt, sockopt};

use crate::{Deadline, NetNsHandle};

/// The longest wait for a connection, and the longest measurement.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A blocked socket looks at the end of the measurement this often.
const TICK: Duration = Duration::from_millis(20);
/// A datagram's payload, which fits a pod's MTU in both families.
const DATAGRAM: usize = 1_400;
/// Tells the server the client's address.
const HELLO: &[u8] = b"hello";
/// Above this rate the kernel splits a large write into datagrams, because a call for each would take a whole CPU.
const BATCHED_BITS_MIN: u64 = 200_000_000;

/// The protocol of the traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// One stream, as fast as it goes.
    Tcp,
    /// Datagrams, at 1.5 times the expected rate. From 200 Mbit/s it is 1.1 times, because dropped ones cost CPU too.
    Udp,
}

/// One measurement. It ends when the receiver has the bytes that the expected rate gives in `time`.
#[derive(Clone, Copy)]
pub struct Rate<'a> {
    /// The network that connects.
    pub client: &'a NetNsHandle,
    /// The network that listens, and its port.
    pub server: (&'a NetNsHandle, u16),
    /// The address that the client connects to.
    pub to: SocketAddr,
    /// Whether the server sends. Otherwise the client does.
    pub is_download: bool,
    /// The protocol of the traffic.
    pub transport: Transport,
    /// The expected rate, in bits per second.
    pub expected: u64,
    /// The time before the count begins. With zero, a stalled receiver can only lower the result.
    pub warm_up: Duration,
    /// The count's expected duration.
    pub time: Duration,
}

impl Rate<'_> {
    /// Returns the payload's bits per second.
    ///
    /// # Errors
    /// A socket fails, or the bytes do not arrive within 20 s.
    pub fn measure(&self) -> Result<f64> {
        let measured = match self.transport {
            Transport::Tcp => self.stream(),
            Transport::Udp => self.datagrams(),
        };
        measured.with_context(|| format!("{:?} to {}", self.transport, self.to))
    }

    fn stream(&self) -> Result<f64> {
        let (server, port) = self.server;
        let listener = server.run(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)))??;
        let connect = || TcpStream::connect_timeout(&self.to, TIMEOUT);
        let client = self.client.run(connect)??;
        let (mut sender, mut receiver) = self.ends(client, listener.accept()?.0);
        sender.set_write_timeout(Some(TICK))?;
        receiver.set_read_timeout(Some(TICK))?;
        // A reset discards the unsent bytes, which would compete with the next measurement.
        let reset = nix::libc::linger {
            l_onoff: 1,
            l_linger: 0,
        };
        setsockopt(&sender, sockopt::Linger, &reset)?;
        let piece = vec![7; 1 << 16];
        self.count(
            || sender.write(&piece).map(drop),
            |buffer| receiver.read(buffer),
        )
    }

    fn datagrams(&self) -> Result<f64> {
        let bind = |port| move || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port));
        let server = self.server.0.run(bind(self.server.1))??;
        let client = self.client.run(bind(0))??;
        client.connect(self.to)?;
        server.set_read_timeout(Some(TICK))?;
        // An earlier measurement's datagrams may still fill the queue, and arrive here.
        let from = Deadline::after(TIMEOUT).wait_for("the client's first datagram", || {
            client.send(HELLO)?;
            loop {
                if let (length, from) = server.recv_from(&mut [0; DATAGRAM])?
                    && length == HELLO.len()
                {
                    return Ok(Some(from));
                }
            }
        })?;
        server.connect(from)?;
        let (sender, receiver) = self.ends(client, server);
        sender.set_write_timeout(Some(TICK))?;
        receiver.set_read_timeout(Some(TICK))?;
        setsockopt(&receiver, sockopt::RcvBufForce, &(16 << 20))?;
        let mut piece = vec![7; DATAGRAM];
        let mut offered = self.expected as f64 * 1.5;
        if self.expected >= BATCHED_BITS_MIN {
            offered = self.expected as f64 * 1.1;
            setsockopt(&sender, sockopt::SndBufForce, &(16 << 20))?;
            setsockopt(&sender, sockopt::UdpGsoSegment, &(DATAGRAM as i32))?;
            setsockopt(&receiver, sockopt::UdpGroSegment, &true)?;
            piece = piece.repeat(32);
        }
        let interval = Duration::from_secs_f64(piece.len() as f64 * 8.0 / offered);
        let mut due = Instant::now();
        let send = || {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            due += interval;
            sender.send(&piece).map(drop)
        };
        self.count(send, |buffer| receiver.recv(buffer))
    }

    /// The sender and the receiver.
    fn ends<T>(&self, client: T, server: T) -> (T, T) {
        if self.is_download {
            (server, client)
        } else {
            (client, server)
        }
    }

    fn count(
        &self,
        mut send: impl FnMut() -> io::Result<()> + Send,
        mut receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> Result<f64> {
        let wanted = self.expected as f64 * self.time.as_secs_f64();
        let (is_over, began) = (AtomicBool::new(false), Instant::now());
        let mut count = || {
            let (mut buffer, mut bits, mut since) = (vec![0; 1 << 18], 0.0, began);
            while bits < wanted {
                ensure!(began.elapsed() < TIMEOUT, "{bits} of {wanted} bits arrived");
                match receive(&mut buffer) {
                    Ok(_) if since < began + self.warm_up => since = Instant::now(),
                    Ok(bytes) => bits += bytes as f64 * 8.0,
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error).context("receive"),
                }
            }
            Ok(bits / since.elapsed().as_secs_f64())
        };
        thread::scope(|scope| {
            let sender = scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    match send() {
                        Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                        Ok(()) | Err(_) => {}
                    }
                }
                Ok(())
            });
            let rate = count();
            is_over.store(true, Relaxed);
            let sent = sender.join().expect("the sender does not panic");
            sent.context("send").and(rate)
        })
    }
}
