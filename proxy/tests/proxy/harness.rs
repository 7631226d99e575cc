//! Runs the proxy, and plays its agent.

mod client;
mod pod;

use std::{
    net::{Ipv4Addr, SocketAddr},
    panic::Location,
    path::Path,
    process::Stdio,
    sync::atomic::{AtomicU8, Ordering::Relaxed},
    time::Duration,
};

use fairlead_proto_proxy::{
    Attachment, Endpoint, Item, Listener, ReadTraffic, Reply, Request, Route, Site, Target,
    Traffic, Update, Upstream, item::Value, request,
};
use fairlead_supervisor::{Connection, Daemon, Supervisor};
use tempfile::TempDir;
use testkit::Deadline;
use tokio::{net::TcpStream, process::Child};

pub(crate) use self::{client::*, pod::*};

/// The node ports of the listeners "http" and "https". Each test has a loopback address of its own.
pub(crate) const HTTP: u16 = 10080;
pub(crate) const HTTPS: u16 = 10443;
const PROGRAM: &str = env!("CARGO_BIN_EXE_fairlead-proxy");
const DEADLINE: Duration = Duration::from_secs(60);

/// It is killed when dropped.
pub(crate) struct Proxy {
    pub(crate) folder: TempDir,
    pub(crate) address: Ipv4Addr,
    pub(crate) process: Child,
    agent: Option<Connection>,
    flags: Vec<String>,
    generation: u64,
}

impl Proxy {
    /// With the listener "http", its nameless site "site", and these items.
    pub(crate) async fn with(items: impl IntoIterator<Item = Item>) -> Self {
        let mut proxy = Self::start(&[]).await;
        proxy.put(plain_door().into_iter().chain(items)).await;
        proxy
    }

    /// With the route "route", which sends everything to the upstream "web" of these pods.
    pub(crate) async fn before(pods: &[&Pod]) -> Self {
        Self::with([item("route", route("web")), item("web", upstream(pods))]).await
    }

    /// Without a state. Its access log is `access.log` in its folder.
    pub(crate) async fn start(flags: &[&str]) -> Self {
        static TESTS: AtomicU8 = AtomicU8::new(1);
        let [.., high, low] = std::process::id().to_be_bytes();
        let address = Ipv4Addr::new(127, TESTS.fetch_add(1, Relaxed), high, low);
        let folder = tempfile::tempdir().unwrap();
        let flags: Vec<_> = flags.iter().map(ToString::to_string).collect();
        let (process, agent) = launch(folder.path(), address, &flags).await;
        Self {
            folder,
            address,
            process,
            agent: Some(agent),
            flags,
            generation: 0,
        }
    }

    /// Starts another process with the same arguments. Returns the earlier one, and the connection to it.
    pub(crate) async fn start_again(&mut self) -> (Child, Option<Connection>) {
        let (process, agent) = launch(self.folder.path(), self.address, &self.flags).await;
        let earlier = std::mem::replace(&mut self.process, process);
        (earlier, self.agent.replace(agent))
    }

    /// Returns when the agent may go on.
    pub(crate) async fn stop(&mut self) {
        Self::stop_at(self.agent.take().unwrap()).await;
    }

    /// Stops the process behind `agent`, as the supervisor does.
    pub(crate) async fn stop_at(mut agent: Connection) {
        #[derive(prost::Message)]
        struct Control {
            #[prost(bool, tag = "3")]
            stop: bool,
        }
        agent.request::<()>(&Control { stop: true }).await.unwrap();
        in_time(agent.closed()).await;
    }

    /// Adds or replaces items, all of which must be usable.
    pub(crate) async fn put(&mut self, items: impl IntoIterator<Item = Item>) {
        let update = Update {
            items: items.into_iter().collect(),
            ..Update::default()
        };
        assert_eq!(self.update(update).await.faults, []);
    }

    pub(crate) async fn remove(&mut self, keys: &[&str]) {
        let update = Update {
            removed: keys.iter().map(ToString::to_string).collect(),
            ..Update::default()
        };
        self.update(update).await;
    }

    pub(crate) async fn update(&mut self, mut update: Update) -> Reply {
        self.generation += 1;
        update.generation = self.generation;
        let reply = self.ask(request::Request::Update(update)).await;
        assert_eq!(reply.generation, self.generation);
        reply
    }

    pub(crate) async fn traffic(&mut self) -> Traffic {
        let reply = self
            .ask(request::Request::ReadTraffic(ReadTraffic {}))
            .await;
        reply.traffic.unwrap()
    }

    pub(crate) fn at(&self, port: u16) -> SocketAddr {
        (self.address, port).into()
    }

    pub(crate) async fn connect(&self, port: u16) -> TcpStream {
        let stream = TcpStream::connect(self.at(port)).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream
    }

    /// A kept connection to the listener "http".
    pub(crate) async fn http1(&self) -> Client {
        Client::http1(self.connect(HTTP).await).await
    }

    pub(crate) async fn http2(&self) -> Client {
        Client::http2(self.connect(HTTP).await).await
    }

    /// On a connection of its own.
    pub(crate) async fn get(&self, path: &str) -> WholeResponse {
        self.http1().await.get(path).await
    }

    /// Sends `bytes` on a new connection, and returns all that comes until the proxy closes it.
    pub(crate) async fn exchange(&self, bytes: impl AsRef<[u8]>) -> String {
        let mut stream = self.connect(HTTP).await;
        write(&mut stream, bytes).await;
        read_to_end(&mut stream).await
    }

    /// The value of a line of the process's `/proc/PID/status`.
    pub(crate) fn status(&self, field: &str) -> String {
        let path = format!("/proc/{}/status", self.process.id().unwrap());
        let status = std::fs::read_to_string(path).unwrap();
        let value = status.lines().find_map(|line| line.strip_prefix(field));
        value.unwrap().trim_start_matches(':').trim().to_owned()
    }

    /// Without the program's file.
    pub(crate) fn memory_kib(&self) -> u64 {
        let value = self.status("RssAnon");
        value.trim_end_matches(" kB").parse().unwrap()
    }

    async fn ask(&mut self, request: request::Request) -> Reply {
        let request = Request {
            request: Some(request),
        };
        let asking = self.agent.as_mut().unwrap().request(&request);
        in_time(asking).await.unwrap()
    }
}

async fn launch(folder: &Path, address: Ipv4Addr, flags: &[String]) -> (Child, Connection) {
    let mut process = tokio::process::Command::new(PROGRAM)
        .current_dir(folder)
        .args(["--socket", "proxy.sock", "--state", "state"])
        .args(["--access-log", "access.log"])
        .args((!flags.iter().any(|flag| flag.starts_with("--threads"))).then_some("--threads=2"))
        .args(["--address", &address.to_string()])
        .args(flags)
        .env("RUST_LOG", "warn")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    // It binds this after the agent's socket.
    let offer = folder.join(format!("proxy.sock.{}", process.id().unwrap()));
    until(async || {
        assert_eq!(process.try_wait().unwrap(), None);
        offer.exists()
    })
    .await;
    let mut supervisor = Supervisor::new(Daemon {
        name: "the proxy",
        program: PROGRAM.into(),
        arguments: Vec::new(),
        socket: folder.join("proxy.sock"),
        pause_max: Duration::ZERO,
    });
    (process, supervisor.connect().await.unwrap())
}

/// Awaits `work`. A failure names the caller's line.
#[track_caller]
pub(crate) fn in_time<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    let what = format!("the work at {}", Location::caller());
    async move { deadline().within(&what, work).await.unwrap() }
}

/// Waits until the condition holds. A failure names the caller's line.
#[track_caller]
pub(crate) fn until(condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    let what = format!("the condition at {}", Location::caller());
    async move { deadline().until_async(&what, condition).await.unwrap() }
}

fn deadline() -> Deadline {
    Deadline::after(DEADLINE).every_ms(10)
}

/// A message that can be an item.
pub(crate) trait IntoValue {
    fn into_value(self) -> Value;
}

macro_rules! values {
    ($($kind:ident)*) => {$(
        impl IntoValue for fairlead_proto_proxy::$kind {
            fn into_value(self) -> Value {
                Value::$kind(self)
            }
        }
    )*};
}
values!(Settings Listener Site Route Upstream Certificate Challenge);

pub(crate) fn item(key: &str, value: impl IntoValue) -> Item {
    Item {
        key: key.to_owned(),
        value: Some(value.into_value()),
    }
}

/// The listener "http" and its nameless site "site".
pub(crate) fn plain_door() -> [Item; 2] {
    let http = item("http", listener(HTTP));
    [http, item("site", site("http", ""))]
}

/// For [`HTTP`] or [`HTTPS`].
pub(crate) fn listener(node_port: u16) -> Listener {
    Listener {
        public_port: u32::from(node_port) % 10_000,
        node_port: node_port.into(),
        tls: node_port == HTTPS,
        ..Listener::default()
    }
}

pub(crate) fn site(listener: &str, hostname: &str) -> Site {
    Site {
        listener: listener.to_owned(),
        hostname: hostname.to_owned(),
        ..Site::default()
    }
}

/// For all requests of the site "site".
pub(crate) fn route(upstream: &str) -> Route {
    route_of(&["site"], upstream)
}

pub(crate) fn route_of(sites: &[&str], upstream: &str) -> Route {
    let attachment = |site: &&str| Attachment {
        site: (*site).to_owned(),
        hostnames: Vec::new(),
    };
    Route {
        attachments: sites.iter().map(attachment).collect(),
        targets: vec![Target {
            upstream: upstream.to_owned(),
            weight: 1,
            filters: None,
        }],
        ..Route::default()
    }
}

pub(crate) fn upstream(pods: &[&Pod]) -> Upstream {
    let endpoint = |pod: &&Pod| Endpoint {
        address: fairlead_proto::octets(pod.address.ip()),
        port: pod.address.port().into(),
        name: pod.name.to_owned(),
        ..Endpoint::default()
    };
    Upstream {
        endpoints: pods.iter().map(endpoint).collect(),
        ..Upstream::default()
    }
}
