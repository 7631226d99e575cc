//! The writer's end outside the machines: it orders one write at a time from each pod of writer.yaml, and records the
//! answers.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use testbed::{Deadline, NetNs};

use super::history::History;
use crate::kernels::wiring::CONTROL;

/// No partition cuts this port, so a machine that is cut off still reports.
pub(super) const PORT: u16 = 9100;

/// Between two writes. Emulated machines need their time for other work.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Default)]
pub(super) struct Writer(Arc<Mutex<History>>);

impl Writer {
    /// Serves pods until this process ends.
    pub(super) fn listen(netns: &NetNs) -> Result<Self> {
        let listener = netns.run(|| TcpListener::bind((CONTROL, PORT)))?;
        let listener = listener.context("listen for the writer")?;
        let writer = Self::default();
        let shared = writer.clone();
        thread::spawn(move || {
            for (id, stream) in listener.incoming().map_while(Result::ok).enumerate() {
                let shared = shared.clone();
                // A connection ends with its pod or its machine, which is no error of the volume.
                thread::spawn(move || shared.serve(id, &stream));
            }
        });
        Ok(writer)
    }

    /// It names machines by their addresses.
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.0.lock().expect("no panic")
    }

    /// Waits until the machine at `address` has acknowledged so many further writes.
    pub(super) fn expect_writes(&self, address: &str, count: usize, seconds: u64) -> Result<()> {
        let now = self.history().now();
        Deadline::seconds(seconds).until(&format!("writes of {address}"), || {
            self.history().count_since(now, address) >= count
        })
    }

    fn serve(&self, id: usize, mut stream: &TcpStream) -> io::Result<()> {
        let machine = stream.peer_addr()?.ip().to_string();
        let mut responses = BufReader::new(stream).lines();
        loop {
            let number = self.history().begin();
            stream.write_all(format!("{number}\n").as_bytes())?;
            if responses.next().transpose()? != Some(number.to_string()) {
                return Ok(());
            }
            self.history().acknowledge(id, &machine, number);
            thread::sleep(PAUSE);
        }
    }
}
