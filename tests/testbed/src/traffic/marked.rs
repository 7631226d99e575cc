//! Endless traffic to an [`echo`](super::echo), with a payload that a capture of the wire can recognise.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// The payload repeats this text, the name of its path, and a semicolon.
pub const MARKER: &str = "secret:";

/// The size of an exchange: several full segments.
const BLOCK_BYTES: usize = 4096;
/// The pause between rounds. Emulated machines must keep up with all paths at once.
const PAUSE: Duration = Duration::from_millis(1500);
/// The time after which a silent connection counts as broken.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The outcome of one path so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The rounds in which a kept connection and a new one both echoed a block.
    pub rounds: u64,
    /// The duration of the slowest of them.
    pub longest_ms: u128,
    /// The error of the last round that failed, if any did.
    pub error: Option<String>,
}

/// Sends on each named path for ever, and writes all tallies as a line of JSON again and again.
///
/// # Errors
/// Nothing can be written to `out`.
pub fn send_marked(
    paths: Vec<(String, SocketAddr)>,
    mut out: impl Write,
) -> io::Result<Infallible> {
    let tallies = paths.iter().map(|path| (path.0.clone(), Tally::default()));
    let tallies = Arc::new(Mutex::new(BTreeMap::from_iter(tallies)));
    for (name, target) in paths {
        let tallies = Arc::clone(&tallies);
        let text = format!("{MARKER}{name};");
        let block = Vec::from_iter(text.bytes().cycle().take(BLOCK_BYTES));
        thread::spawn(move || {
            let mut kept = None;
            loop {
                thread::sleep(PAUSE);
                let begun = Instant::now();
                let done = round(&mut kept, target, &block);
                let mut tallies = tallies.lock().expect("nobody panics");
                let tally = tallies.get_mut(&name).expect("each path has one");
                match done {
                    Ok(()) => {
                        tally.rounds += 1;
                        tally.longest_ms = tally.longest_ms.max(begun.elapsed().as_millis());
                    }
                    Err(error) => tally.error = Some(error.to_string()),
                }
            }
        });
    }
    loop {
        let line = serde_json::to_string(&*tallies.lock().expect("nobody panics"))?;
        out.write_all((line + "\n").as_bytes())?;
        thread::sleep(PAUSE);
    }
}

/// Echoes the block on the kept connection, which is replaced if it broke, and on a new one.
fn round(kept: &mut Option<TcpStream>, target: SocketAddr, block: &[u8]) -> io::Result<()> {
    let connect = || TcpStream::connect_timeout(&target, TIMEOUT);
    let stream = kept.take().map_or_else(connect, Ok)?;
    *kept = Some(exchange(stream, block)?);
    exchange(connect()?, block).map(drop)
}

fn exchange(mut stream: TcpStream, block: &[u8]) -> io::Result<TcpStream> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(block)?;
    let mut echoed = vec![0; block.len()];
    stream.read_exact(&mut echoed)?;
    if echoed != block {
        return Err(io::Error::other("something else came back than was sent"));
    }
    Ok(stream)
}
