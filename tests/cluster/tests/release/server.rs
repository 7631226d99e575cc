//! A web server on a machine's own loopback. It also answers as a proxy, for any host.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    thread,
};

use anyhow::Result;
use cluster_tests::Machine;

/// The server's address inside the machine.
pub(super) const URL: &str = "http://127.0.0.1:8080";

/// Serves `folder` until the test ends.
pub(super) fn serve(folder: PathBuf, machine: &Machine) -> Result<()> {
    let address = URL.trim_start_matches("http://");
    let listener = machine.network()?.run(|| TcpListener::bind(address))??;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            if let Err(error) = respond(&stream, &folder) {
                eprintln!("the web server: {error}");
            }
        }
    });
    Ok(())
}

fn respond(mut stream: &TcpStream, folder: &Path) -> io::Result<()> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let target = head.first().and_then(|line| line.split(' ').nth(1));
    let target = target.unwrap_or_default().trim_start_matches("http://");
    let (_, path) = target.split_once('/').unwrap_or_default();
    let path = path.replace("%2B", "+").replace("%2b", "+");
    let mut start = |status: &str, length: u64| {
        let fields = format!("Content-Length: {length}\r\nConnection: close");
        stream.write_all(format!("HTTP/1.1 {status}\r\n{fields}\r\n\r\n").as_bytes())
    };
    let Ok(mut file) = File::open(folder.join(path)) else {
        return start("404 Not Found", 0);
    };
    start("200 OK", file.metadata()?.len())?;
    io::copy(&mut file, &mut stream).map(drop)
}
