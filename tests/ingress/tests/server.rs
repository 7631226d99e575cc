//! A running proxy.

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    process::Stdio,
};

use tempfile::TempDir;
use testkit::Deadline;
use tokio::{
    process::{Child, Command},
    task::JoinSet,
};

use crate::{case::Case, client, seen::Seen, world::World};

/// The ports that stand for 80 and 443.
pub(crate) const HTTP: u16 = 10080;
pub(crate) const HTTPS: u16 = 10443;

/// It is killed when dropped.
pub(crate) struct Server {
    pub(crate) process: Child,
    pub(crate) folder: TempDir,
    address: Ipv4Addr,
}

/// A loopback address that no other process of the tests has. Each proxy has its own `number`.
pub(crate) fn address(number: u8) -> Ipv4Addr {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 200 + number, high, low)
}

impl Server {
    /// Runs `command` in `folder`. It must listen at `address`.
    pub(crate) fn start(command: &mut Command, folder: TempDir, address: Ipv4Addr) -> Self {
        let log = File::create(folder.path().join("log")).unwrap();
        let process = command
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .kill_on_drop(true)
            .spawn();
        let process = process.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self {
            process,
            folder,
            address,
        }
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    /// Waits until the case `ready` is served.
    pub(crate) async fn wait_until_ready(&self, world: &World) {
        let case = world
            .cases
            .iter()
            .find(|case| case.name == "ready")
            .unwrap();
        let is_ready = async || self.run(world, case).await[0].status == 200;
        let deadline = Deadline::seconds(60).every_ms(100);
        let waited = deadline.until_async("the first answer", is_ready).await;
        waited.unwrap_or_else(|error| panic!("{error}\n{}", self.log()));
    }

    /// Sends a case's requests, one after another.
    pub(crate) async fn run(&self, world: &World, case: &Case) -> Vec<Seen> {
        let (mut all, mut open) = (Vec::new(), JoinSet::new());
        for request in case.requests() {
            let (stays_open, line) = (request.status == 0, request.line.clone());
            let tls = world.client_tls(&request);
            let sending = client::send(request, self.address, tls);
            let deadline = Deadline::seconds(20);
            let (mut response, mut arrivals) = (None, Vec::new());
            if stays_open {
                open.spawn(sending);
                let has_arrived = async || {
                    arrivals = world.pods.take();
                    !arrivals.is_empty()
                };
                deadline.until_async(&line, has_arrived).await.unwrap();
            } else {
                // A broken or silent connection shows as the status 0.
                response = deadline
                    .within(&line, sending)
                    .await
                    .ok()
                    .and_then(Result::ok);
                arrivals = world.pods.take();
            }
            all.push(Seen::new(response, arrivals));
        }
        all
    }
}
