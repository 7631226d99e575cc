//! Test servers and clients.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use testbed::{Deadline, NetNsHandle};

use crate::family::address;

/// Larger than the buffers on the path, so that TCP sends full-size packets.
const PAYLOAD: usize = 1 << 18;

/// Answers every connection in a namespace with the server's address, the client's, and a payload.
pub(crate) fn serve(on: &NetNsHandle) {
    let listener = on.run(|| TcpListener::bind("[::]:8080").unwrap()).unwrap();
    std::thread::spawn(move || {
        while let Ok((mut stream, client)) = listener.accept() {
            let own = stream.local_addr().unwrap().ip().to_canonical();
            let client = client.ip().to_canonical();
            // The client may have disconnected.
            let _ =
                write!(stream, "{own} {client} ").and_then(|()| stream.write_all(&[b'x'; PAYLOAD]));
        }
    });
}

/// Connects from a namespace. Returns the server's and the client's address, as the server saw
/// them.
pub(crate) fn ask(
    from: &NetNsHandle,
    to: IpAddr,
    port: u16,
) -> Result<(IpAddr, IpAddr), std::io::Error> {
    let asked = from.run(|| {
        let to = SocketAddr::from((to, port));
        let mut stream = TcpStream::connect_timeout(&to, Duration::from_secs(5))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply)?;
        Ok(reply)
    });
    asked.unwrap().map(|reply: String| {
        let words: Vec<&str> = reply.split(' ').collect();
        let [server, client, payload] = words[..] else {
            panic!("an answer of {} words", words.len());
        };
        assert_eq!(payload.len(), PAYLOAD);
        (address(server), address(client))
    })
}

/// Echoes every datagram in a namespace, prefixed with the server's and the client's address.
pub(crate) fn echo_datagrams(on: &NetNsHandle, own: IpAddr) {
    let socket = on.run(|| UdpSocket::bind((own, 8080)).unwrap()).unwrap();
    std::thread::spawn(move || {
        let mut data = vec![0; 1 << 16];
        while let Ok((length, client)) = socket.recv_from(&mut data) {
            let greeting = format!("{own} {} ", client.ip());
            // The client may have disconnected.
            let _ = socket.send_to(&[greeting.as_bytes(), &data[..length]].concat(), client);
        }
    });
}

/// Answers every datagram with its length.
pub(crate) fn measure_datagrams(on: &NetNsHandle, own: IpAddr) {
    let socket = on.run(|| UdpSocket::bind((own, 8080)).unwrap()).unwrap();
    std::thread::spawn(move || {
        let mut data = vec![0; 1 << 16];
        while let Ok((length, client)) = socket.recv_from(&mut data) {
            // The client may have disconnected.
            let _ = socket.send_to(length.to_string().as_bytes(), client);
        }
    });
}

/// Whether a packet of `length` bytes arrives with fragmentation forbidden. False means that the
/// sender got `EMSGSIZE`.
pub(crate) fn arrives_whole(from: &NetNsHandle, to: SocketAddr, length: usize) -> bool {
    let (own, headers): (SocketAddr, _) = match to {
        SocketAddr::V4(_) => (([0; 4], 0).into(), 20 + 8),
        SocketAddr::V6(_) => (([0_u16; 8], 0).into(), 40 + 8),
    };
    let socket = from.run(|| UdpSocket::bind(own).unwrap()).unwrap();
    testbed::forbid_fragments(&socket).unwrap();
    socket.connect(to).unwrap();
    let timeout = Some(Duration::from_secs(1));
    socket.set_read_timeout(timeout).unwrap();
    let data = vec![7; length - headers];
    let mut reply = [0; 16];
    let told = Deadline::seconds(30).wait_for("an answer or an error", || {
        let heard = socket.send(&data).and_then(|_| socket.recv(&mut reply));
        Ok(match heard {
            Ok(heard) => {
                assert_eq!(reply[..heard], *data.len().to_string().as_bytes());
                Some(true)
            }
            Err(error) if error.raw_os_error() == Some(libc::EMSGSIZE) => Some(false),
            Err(_) => None,
        })
    });
    told.unwrap_or_else(|error| panic!("{length} bytes to {to}: {error}"))
}

/// Sends a datagram and checks its echo. Returns the replying pod's address and the client address
/// that it saw. Retries until the client's kernel has learned the path MTU.
pub(crate) fn exchange(from: &NetNsHandle, to: SocketAddr, data: &[u8]) -> (IpAddr, IpAddr) {
    let own: SocketAddr = match to {
        SocketAddr::V4(_) => ([0; 4], 0).into(),
        SocketAddr::V6(_) => ([0_u16; 8], 0).into(),
    };
    let socket = from.run(|| UdpSocket::bind(own).unwrap()).unwrap();
    socket.connect(to).unwrap();
    let timeout = Some(Duration::from_secs(1));
    socket.set_read_timeout(timeout).unwrap();
    let mut reply = vec![0; 1 << 16];
    let asked = Deadline::seconds(30).wait_for("an answer", || {
        let heard = socket.send(data).and_then(|_| socket.recv(&mut reply));
        Ok(heard.ok())
    });
    let reply = &reply[..asked.unwrap()];
    let (greeting, rest) = reply.split_at(reply.len() - data.len());
    assert_eq!(rest, data);
    let words: Vec<&str> = std::str::from_utf8(greeting).unwrap().split(' ').collect();
    (address(words[0]), address(words[1]))
}

/// Answers every line of every connection in a namespace with the server's address.
pub(crate) fn echo(on: &NetNsHandle) {
    let listener = on.run(|| TcpListener::bind("[::]:8080").unwrap()).unwrap();
    std::thread::spawn(move || {
        while let Ok((stream, _)) = listener.accept() {
            std::thread::spawn(move || respond_to_lines(stream));
        }
    });
}

fn respond_to_lines(stream: TcpStream) {
    let own = stream.local_addr().unwrap().ip().to_canonical();
    let mut replies = stream.try_clone().unwrap();
    // An error means that the client has disconnected.
    for _ in BufReader::new(stream).lines().map_while(Result::ok) {
        if writeln!(replies, "{own}").is_err() {
            return;
        }
    }
}

/// A long-lived connection to a VIP, and the pod that serves it.
pub(crate) struct Kept {
    stream: BufReader<TcpStream>,
    pub(crate) pod: IpAddr,
}

impl Kept {
    pub(crate) fn open(from: &NetNsHandle, vip: IpAddr) -> Self {
        Self::open_at(from, (vip, 80).into())
    }

    /// Like [`Self::open`], for any address and port.
    pub(crate) fn open_at(from: &NetNsHandle, to: SocketAddr) -> Self {
        let connected = from.run(|| {
            let stream = TcpStream::connect_timeout(&to, Duration::from_secs(5))?;
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            Ok::<_, std::io::Error>(BufReader::new(stream))
        });
        let mut kept = Self {
            stream: connected.unwrap().unwrap(),
            pod: to.ip(),
        };
        kept.pod = kept.ask().unwrap();
        kept
    }

    /// Sends a request, and returns the address of the pod that replies.
    pub(crate) fn ask(&mut self) -> std::io::Result<IpAddr> {
        writeln!(self.stream.get_mut(), "who?")?;
        let mut reply = String::new();
        self.stream.read_line(&mut reply)?;
        let reply = reply.trim().parse();
        reply.map_err(|_| std::io::ErrorKind::UnexpectedEof.into())
    }
}
