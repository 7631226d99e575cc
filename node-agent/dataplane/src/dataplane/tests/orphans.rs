//! Real sockets whose backend is removed. The test process acts as the pods' processes.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::thread;
use std::time::Duration;

use fairlead_proto_node::{Backend, Protocol};
use tokio::task::spawn_blocking;

use super::*;

/// The read timeout after which a client counts as hung.
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));

/// Keeps this process in the cgroup whose sockets are translated, until dropped.
struct Member;

impl Member {
    fn of(cgroup: &Path) -> Self {
        fs::write(cgroup.join("cgroup.procs"), "0").unwrap();
        Self
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let cgroups = testbed::cgroup::Hierarchies::mounted().unwrap();
        let _ = fs::write(cgroups.unified.join("cgroup.procs"), "0");
    }
}

/// The example state, with `server` as the only backend of 10.96.0.1 (TCP) and 10.96.0.2 (UDP).
fn with_backends(server: Option<IpAddr>) -> Arc<Changes> {
    let mut state = state();
    state.services[1].protocol = Protocol::Udp.into();
    for (service, id) in state.services.iter_mut().zip(1..) {
        service.backends.clear();
        if let Some(IpAddr::V4(server)) = server {
            service.backends.push(Backend {
                address: server.octets().to_vec().into(),
                ..backend(id, 1)
            });
        }
    }
    whole(&state)
}

/// Echoes every line and every datagram.
fn echo(on: &NetNsHandle) {
    let listen = || {
        (
            TcpListener::bind("0.0.0.0:8080"),
            UdpSocket::bind("0.0.0.0:8080"),
        )
    };
    let (listener, socket) = on.run(listen).unwrap();
    let (listener, socket) = (listener.unwrap(), socket.unwrap());
    thread::spawn(move || {
        while let Ok((stream, _)) = listener.accept() {
            thread::spawn(move || {
                let mut replies = stream.try_clone().unwrap();
                for line in BufReader::new(stream).lines().map_while(Result::ok) {
                    // The client may have disconnected.
                    let _ = writeln!(replies, "{line}");
                }
            });
        }
    });
    thread::spawn(move || {
        let mut data = [0; 64];
        while let Ok((length, client)) = socket.recv_from(&mut data) {
            let _ = socket.send_to(&data[..length], client);
        }
    });
}

fn ask(stream: &TcpStream) -> std::io::Result<String> {
    writeln!(&mut &*stream, "hello")?;
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply)?;
    Ok(reply)
}

#[test]
fn clients_of_a_backend_that_goes_are_told_instead_of_left_waiting() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let _member = Member::of(&fixture.config.cgroup);
    fixture.open(async |dataplane| {
        let range = "10.244.1.0/24".parse().unwrap();
        dataplane.set_pod_cidrs(vec![range]).await.unwrap();
        let [server, client] = ["server", "client"].map(|name| fixture.files.path().join(name));
        let address = dataplane.attach_pod("server", &server).await.unwrap()[0];
        dataplane.attach_pod("client", &client).await.unwrap();
        let both = with_backends(Some(address));
        dataplane.apply(both, Generation(5)).await.unwrap();
        echo(&NetNsHandle::open(&server).unwrap());

        let client = NetNsHandle::open(&client).unwrap();
        let connected = client.run(|| {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.set_read_timeout(TIMEOUT)?;
            socket.connect("10.96.0.2:80")?;
            let stream = TcpStream::connect("10.96.0.1:80")?;
            stream.set_read_timeout(TIMEOUT)?;
            Ok::<_, std::io::Error>((socket, stream))
        });
        let (socket, stream) = connected.unwrap().unwrap();
        let mut data = [0; 64];
        socket.send(b"hello").unwrap();
        assert_eq!(socket.recv(&mut data).unwrap(), 5);
        assert_eq!(ask(&stream).unwrap(), "hello\n");

        let waiting = spawn_blocking(move || socket.recv(&mut [0; 64]));
        let nobody = with_backends(None);
        dataplane.apply(nobody, Generation(6)).await.unwrap();
        let heard = waiting.await.unwrap().unwrap_err();
        assert_eq!(heard.kind(), ErrorKind::ConnectionAborted, "by UDP");
        let answered = spawn_blocking(move || (ask(&stream), stream)).await;
        let (reply, stream) = answered.unwrap();
        assert_eq!(reply.unwrap(), "hello\n", "its pod still answers");

        dataplane.detach_pod("server", &server).await.unwrap();
        let heard = spawn_blocking(move || ask(&stream)).await.unwrap();
        let heard = heard.unwrap_err();
        assert_eq!(heard.kind(), ErrorKind::ConnectionAborted, "by TCP");
    });
}
