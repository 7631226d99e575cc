//! A receiver of JSON lines over HTTP.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use fairlead_proto_follower::log_output::{Http, Output, output};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

/// It keeps all that it gets, and serves until its runtime ends.
pub struct Receiver {
    address: SocketAddr,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    is_down: bool,
    accepted: Vec<Value>,
    turned_away: Vec<Value>,
}

impl Receiver {
    /// It listens on the loopback address, and accepts everything.
    pub async fn start() -> Self {
        Self::start_at(([127, 0, 0, 1], 0).into()).await
    }

    /// As [`start`](Self::start), at another address.
    pub async fn start_at(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let (address, shared) = (listener.local_addr().unwrap(), Arc::default());
        let serving = Arc::clone(&shared);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&serving)));
            }
        });
        Self { address, shared }
    }

    /// The output that leads to it.
    pub fn output(&self) -> Output {
        let url = format!("http://{}/logs", self.address);
        Output {
            receiver: Some(output::Receiver::Http(Http { url })),
            ..Output::default()
        }
    }

    /// While it is down, it answers with 503.
    pub fn set_down(&self, is_down: bool) {
        self.shared.lock().unwrap().is_down = is_down;
    }

    /// The accepted records, in the order of their arrival.
    pub fn records(&self) -> Vec<Value> {
        self.shared.lock().unwrap().accepted.clone()
    }

    /// The records that came while it was down.
    pub fn turned_away(&self) -> Vec<Value> {
        self.shared.lock().unwrap().turned_away.clone()
    }

    /// Waits for at least `count` accepted records, and returns the `message` of each. A record with fields has none.
    pub async fn messages(&self, count: usize) -> Vec<String> {
        crate::until(async || self.shared.lock().unwrap().accepted.len() >= count).await;
        let message = |record: &Value| record["message"].as_str().unwrap_or("").to_owned();
        self.records().iter().map(message).collect()
    }
}

/// Ends with the connection.
async fn serve(stream: TcpStream, shared: Arc<Mutex<Shared>>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let (mut length, mut line) = (0, String::new());
        while line != "\r\n" {
            line.clear();
            if stream.read_line(&mut line).await? == 0 {
                return Ok(());
            }
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        let status = take(&shared, &body);
        let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
        stream.write_all(answer.as_bytes()).await?;
    }
}

fn take(shared: &Mutex<Shared>, body: &[u8]) -> &'static str {
    let lines = str::from_utf8(body).unwrap().lines();
    let records = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut shared = shared.lock().unwrap();
    if shared.is_down {
        shared.turned_away.extend(records);
        "503 Service Unavailable"
    } else {
        shared.accepted.extend(records);
        "200 OK"
    }
}
