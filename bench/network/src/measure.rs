//! What is measured between two pods: real sockets, each for a bounded time.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use serde::Serialize;

use crate::site::{PORT, Pair};

/// Bytes of one write of a stream.
const PIECE: usize = 1 << 17;
/// Bytes of a datagram.
const DATAGRAM: usize = 64;
/// Sockets that are connected to tell what that costs.
const CONNECTS: usize = 4_000;
/// Connections that are opened one after the other.
const CONNECTIONS: usize = 500;
/// How long anything may take that should take no time.
const TIMEOUT: Duration = Duration::from_secs(5);
const THIS_THREAD: Pid = Pid::from_raw(0);

/// A figure, and what is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Figure {
    /// Of one TCP stream, in Gbit/s.
    Throughput,
    /// Round trips of one byte per second.
    #[serde(rename = "questions")]
    RoundTrips,
    /// How long one takes, in microseconds.
    #[serde(rename = "questionMedian")]
    RoundTripMedian,
    /// Of 64 bytes, that arrive in a second.
    Datagrams,
    /// Round trips to a ClusterIP, as a fraction of those to the server's own address.
    AfterConnect,
    /// What connect(2) costs more by a ClusterIP than by the server's own address, in microseconds.
    Connect,
    /// How long a new TCP connection takes by a ClusterIP, in microseconds.
    NewConnection,
}

/// Requests and replies on one connection.
pub(crate) struct RoundTrips {
    pub(crate) per_second: f64,
    pub(crate) median_us: f64,
}

/// While it lives, the calling thread stays on one CPU, with both ends of all that it measures. Every cost of a packet
/// then slows the measurement, and no wait for another CPU hides it.
pub(crate) struct OneCpu {
    allowed: CpuSet,
}

impl OneCpu {
    pub(crate) fn take() -> Result<Self> {
        let allowed = sched_getaffinity(THIS_THREAD).context("read the allowed CPUs")?;
        let first = (0..CpuSet::count()).find(|&cpu| allowed.is_set(cpu) == Ok(true));
        let mut only = CpuSet::new();
        only.set(first.context("no CPU is allowed")?)?;
        sched_setaffinity(THIS_THREAD, &only).context("move to one CPU")?;
        Ok(Self { allowed })
    }
}

impl Drop for OneCpu {
    /// The threads and the clusters of later parts would inherit the single CPU.
    fn drop(&mut self) {
        sched_setaffinity(THIS_THREAD, &self.allowed).expect("these CPUs were allowed before");
    }
}

/// One TCP stream, in Gbit/s as the server has read it.
pub(crate) fn throughput(pair: &Pair, time: Duration) -> Result<f64> {
    let listener = listen(pair)?;
    let reader = thread::spawn(move || -> std::io::Result<(u64, Duration)> {
        let (mut stream, _) = listener.accept()?;
        let began = Instant::now();
        let mut bytes = 0;
        let mut piece = vec![0; PIECE];
        loop {
            match stream.read(&mut piece)? {
                0 => return Ok((bytes, began.elapsed())),
                read => bytes += read as u64,
            }
        }
    });
    let mut stream = connect(pair, pair.server_at)?;
    let (piece, began) = (vec![7; PIECE], Instant::now());
    while began.elapsed() < time {
        stream.write_all(&piece).context("write to the stream")?;
    }
    drop(stream);
    let (bytes, passed) = joined(reader)?.context("read the stream")?;
    Ok(bytes as f64 * 8.0 / passed.as_secs_f64() / 1e9)
}

/// Sends requests of one byte, each after the reply to the previous one.
pub(crate) fn round_trips(pair: &Pair, to: SocketAddr, time: Duration) -> Result<RoundTrips> {
    let listener = listen(pair)?;
    let responder = thread::spawn(move || -> std::io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let mut byte = [0];
        while stream.read(&mut byte)? > 0 {
            stream.write_all(&byte)?;
        }
        Ok(())
    });
    let mut stream = connect(pair, to)?;
    stream.set_nodelay(true)?;
    let (mut byte, began) = ([1], Instant::now());
    let mut times = Vec::new();
    while began.elapsed() < time {
        let asked = Instant::now();
        stream.write_all(&byte).context("ask")?;
        stream.read_exact(&mut byte).context("hear the answer")?;
        times.push(asked.elapsed());
    }
    let passed = began.elapsed();
    drop(stream);
    joined(responder)?.context("answer")?;
    Ok(RoundTrips {
        per_second: times.len() as f64 / passed.as_secs_f64(),
        median_us: median_us(times),
    })
}

/// Small datagrams, as many as one thread sends and another gets.
pub(crate) fn datagrams(pair: &Pair, time: Duration) -> Result<f64> {
    static ENOUGH: AtomicBool = AtomicBool::new(false);
    ENOUGH.store(false, Ordering::Relaxed);
    let server = pair.server.run(|| UdpSocket::bind(("0.0.0.0", PORT)))?;
    let server = server.context("listen for datagrams")?;
    server.set_read_timeout(Some(Duration::from_millis(50)))?;
    let counter = thread::spawn(move || -> std::io::Result<u64> {
        let (mut count, mut datagram) = (0, [0; DATAGRAM]);
        loop {
            match server.recv(&mut datagram) {
                Ok(_) => count += 1,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    if ENOUGH.load(Ordering::Relaxed) {
                        return Ok(count);
                    }
                }
                Err(error) => return Err(error),
            }
        }
    });
    let client = pair.client.run(|| UdpSocket::bind(("0.0.0.0", 0)))?;
    let client = client.context("open a socket for datagrams")?;
    client.connect(pair.server_at)?;
    let (datagram, began) = ([7; DATAGRAM], Instant::now());
    while began.elapsed() < time {
        for _ in 0..64 {
            match client.send(&datagram) {
                Ok(_) => {}
                // The queue is full, or nobody had listened yet.
                Err(error) if matches!(error.raw_os_error(), Some(105 | 111)) => {}
                Err(error) => return Err(error).context("send a datagram"),
            }
        }
    }
    let passed = began.elapsed();
    ENOUGH.store(true, Ordering::Relaxed);
    let count = joined(counter)?.context("count datagrams")?;
    ensure!(count > 0, "no datagram has arrived");
    Ok(count as f64 / passed.as_secs_f64())
}

/// What connect(2) of a socket for datagrams takes, which sends nothing: the median, in microseconds.
pub(crate) fn connects(pair: &Pair, to: SocketAddr) -> Result<f64> {
    let times = pair.client.run(|| -> std::io::Result<Vec<Duration>> {
        let mut times = Vec::with_capacity(CONNECTS);
        for _ in 0..CONNECTS {
            let socket = UdpSocket::bind(("0.0.0.0", 0))?;
            let began = Instant::now();
            socket.connect(to)?;
            times.push(began.elapsed());
        }
        Ok(times)
    })?;
    Ok(median_us(times.context("connect sockets for datagrams")?))
}

/// What a new TCP connection takes: the median, in microseconds.
pub(crate) fn new_connections(pair: &Pair, to: SocketAddr) -> Result<f64> {
    let listener = listen(pair)?;
    let accepter = thread::spawn(move || -> std::io::Result<()> {
        for _ in 0..CONNECTIONS {
            drop(listener.accept()?);
        }
        Ok(())
    });
    let mut times = Vec::with_capacity(CONNECTIONS);
    for _ in 0..CONNECTIONS {
        let began = Instant::now();
        let stream = connect(pair, to)?;
        times.push(began.elapsed());
        drop(stream);
    }
    joined(accepter)?.context("accept connections")?;
    Ok(median_us(times))
}

/// Connections per second that a client opens and the server closes, one after the other.
pub(crate) fn connection_rate(pair: &Pair, time: Duration) -> Result<f64> {
    let listener = listen(pair)?;
    let enough = Arc::new(AtomicBool::new(false));
    let is_last = Arc::clone(&enough);
    let closer = thread::spawn(move || -> std::io::Result<()> {
        loop {
            let _stream = listener.accept()?;
            if is_last.load(Ordering::SeqCst) {
                return Ok(());
            }
        }
    });
    let rate = pair.client.run(|| -> std::io::Result<f64> {
        // The server closes first, so that no port of the client has to wait before its next use.
        let once = || {
            let mut stream = TcpStream::connect_timeout(&pair.server_at, TIMEOUT)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.read(&mut [0])
        };
        let (mut count, began) = (0_u32, Instant::now());
        while began.elapsed() < time {
            once()?;
            count += 1;
        }
        let rate = f64::from(count) / began.elapsed().as_secs_f64();
        enough.store(true, Ordering::SeqCst);
        once()?;
        Ok(rate)
    })?;
    let rate = rate.context("open connections")?;
    joined(closer)?.context("accept connections")?;
    Ok(rate)
}

fn listen(pair: &Pair) -> Result<TcpListener> {
    let listener = pair.server.run(|| TcpListener::bind(("0.0.0.0", PORT)))?;
    listener.context("listen in the server's pod")
}

fn connect(pair: &Pair, to: SocketAddr) -> Result<TcpStream> {
    let connected = pair
        .client
        .run(|| TcpStream::connect_timeout(&to, TIMEOUT))?;
    let stream = connected.with_context(|| format!("connect to {to}"))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

fn joined<T>(thread: thread::JoinHandle<T>) -> Result<T> {
    thread
        .join()
        .map_err(|_| anyhow::anyhow!("a thread has panicked"))
}

fn median_us(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    let middle = times.get(times.len() / 2).copied().unwrap_or_default();
    middle.as_secs_f64() * 1e6
}
