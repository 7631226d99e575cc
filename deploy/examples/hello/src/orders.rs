//! The example shop's orders, which are a list in Redis.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::identity::json_string;

/// How long the database may take to accept a connection, and to reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Where the orders are kept.
pub(crate) struct Orders {
    /// `HOST:PORT`. Each request resolves it anew, because a restarted database has another address.
    pub(crate) address: String,
    pub(crate) password: Option<String>,
}

impl Orders {
    /// Appends the order `new`, if there is one. Returns all orders as a JSON array.
    pub(crate) fn respond(&self, new: Option<&[u8]>) -> io::Result<String> {
        let address = self.address.to_socket_addrs()?.next();
        let stream = TcpStream::connect_timeout(&address.ok_or(io::ErrorKind::NotFound)?, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let mut replies = BufReader::new(&stream);
        let mut call = |words: &[&[u8]]| {
            (&stream).write_all(&command(words))?;
            read_reply(&mut replies)
        };
        if let Some(password) = &self.password {
            call(&[b"AUTH", password.as_bytes()])?;
        }
        if let Some(order) = new {
            call(&[b"RPUSH", b"orders", order])?;
        }
        let orders = call(&[b"LRANGE", b"orders", b"0", b"-1"])?;
        let quoted = Vec::from_iter(orders.iter().map(|order| json_string(order)));
        Ok(format!("[{}]\n", quoted.join(",")))
    }
}

/// A command in Redis' protocol, RESP2: an array of strings, each after its length.
fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Returns the strings of one reply.
fn read_reply(input: &mut impl BufRead) -> io::Result<Vec<String>> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    let (kind, rest) = line.trim_end().split_at_checked(1).unwrap_or_default();
    match (kind, rest.parse::<u32>()) {
        ("+" | ":", _) => Ok(Vec::new()),
        ("$", Ok(length)) => {
            let mut bytes = Vec::new();
            (input.by_ref().take(length.into())).read_to_end(&mut bytes)?;
            input.read_exact(&mut [0; 2])?;
            Ok(vec![String::from_utf8_lossy(&bytes).into_owned()])
        }
        ("*", Ok(count)) => {
            let items: io::Result<Vec<_>> = (0..count).map(|_| read_reply(input)).collect();
            Ok(items?.concat())
        }
        _ => Err(io::Error::other(format!("it replied {line:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_with_line_breaks_stays_one_word() {
        let words: [&[u8]; 2] = [b"RPUSH", b"tea\r\ncake"];
        let sent = command(&words);
        assert_eq!(sent, b"*2\r\n$5\r\nRPUSH\r\n$9\r\ntea\r\ncake\r\n");
        let read = read_reply(&mut sent.as_slice()).unwrap();
        assert_eq!(read, ["RPUSH", "tea\r\ncake"]);
    }

    #[test]
    fn refusals_and_cut_replies_are_errors() {
        for (reply, is_ok) in [
            ("+OK\r\n", true),
            (":1\r\n", true),
            ("*0\r\n", true),
            ("-NOAUTH\r\n", false),
            ("", false),
            ("$5\r\nte", false),
            ("*2\r\n$1\r\na\r\n", false),
        ] {
            let read = read_reply(&mut reply.as_bytes());
            assert_eq!(read.is_ok(), is_ok, "{reply:?}");
        }
    }
}
