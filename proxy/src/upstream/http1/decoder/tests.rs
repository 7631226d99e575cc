use super::{whole::Decoded, *};
use crate::mutation::check_any_split;

const CHUNKED: &str = "HTTP/1.1 200 OK|Transfer-Encoding: Chunked||";

/// The status, the body, the trailers, and "kept" or "closed". In `text`, `|` is a line's end.
fn decode_in_pieces(text: &str, size: usize, is_bodiless: bool) -> Option<String> {
    let text = text.replace('|', "\r\n");
    let mut pieces = text.as_bytes().chunks(size);
    let (mut decoder, mut input) = (Decoder::new(200), BytesMut::new());
    decoder.begin(is_bodiless);
    let mut told = loop {
        match decoder.head(&mut input).ok()? {
            Some(head) => break format!("{} ", head.status().as_u16()),
            None => input.extend(pieces.next()?),
        }
    };
    loop {
        match decoder.body(&mut input).ok()? {
            Piece::Frame(frame) => match frame.into_data() {
                Ok(data) => told += str::from_utf8(&data).unwrap(),
                Err(frame) => told += &format!("{:?}", frame.trailers_ref().unwrap()),
            },
            Piece::Incomplete => match pieces.next() {
                Some(piece) => input.extend(piece),
                None => decoder.end_of_stream().ok()?,
            },
            Piece::End => break,
        }
    }
    let is_kept = decoder.is_reusable() && input.is_empty() && pieces.next().is_none();
    Some(told + if is_kept { " kept" } else { " closed" })
}

/// It is the same however the text is cut.
fn decode(text: &str) -> Option<String> {
    let whole = decode_in_pieces(text, usize::MAX, false);
    for size in 1..text.len().min(50) {
        assert_eq!(decode_in_pieces(text, size, false), whole, "{size}: {text}");
    }
    whole
}

#[test]
fn response_ends_where_its_framing_says() {
    for (text, expected) in [
        ("HTTP/1.1 200 OK|Content-Length: 2||ab", "200 ab kept"),
        ("|HTTP/1.1 200\ncontent-length:2 \n\nab", "200 ab kept"),
        (
            "HTTP/1.1 200 OK|Content-Length: 1|Content-Length: 1||a",
            "200 a kept",
        ),
        ("HTTP/1.1 200 OK|Content-Length: 1||ab", "200 a closed"),
        ("HTTP/1.0 200 OK|Content-Length: 1||a", "200 a closed"),
        (
            "HTTP/1.1 200 OK|Connection: a, Close|Content-Length: 0||",
            "200  closed",
        ),
        ("HTTP/1.1 200 OK||ab", "200 ab closed"),
        (
            "HTTP/1.1 100 Go||HTTP/1.1 103 Soon|a: 1||HTTP/1.1 204 No||",
            "204  kept",
        ),
        ("HTTP/1.1 204 No|Content-Length: 5||", "204  closed"),
        ("HTTP/1.1 304 Same|Content-Length: 5||", "304  kept"),
        ("HTTP/1.1 101 Go||", "101  closed"),
        (
            &format!("{CHUNKED}1;a=b|a|A|0123456789|0||"),
            "200 a0123456789 kept",
        ),
        (
            &format!("{CHUNKED}1|a|0|Sum: 1||"),
            r#"200 a{"sum": "1"} kept"#,
        ),
        (
            "HTTP/1.1 200 OK|Content-Length: 9|Transfer-Encoding: chunked||1|a|0||",
            "200 a closed",
        ),
    ] {
        assert_eq!(decode(text).as_deref(), Some(expected), "{text}");
    }
    for to_head in ["HTTP/1.1 200 OK|Content-Length: 2||", CHUNKED] {
        assert_eq!(decode_in_pieces(to_head, 9, true).unwrap(), "200  kept");
    }
}

#[test]
fn unclear_or_cut_response_is_refused() {
    let with = |fields: &str| format!("HTTP/1.1 200 OK|{fields}||0||");
    for text in [
        "SSH-2.0||".to_owned(),
        "HTTP/1.1 99 Low||".to_owned(),
        "HTTP/1.1 100 Go||".repeat(1001) + "HTTP/1.1 204 No||",
        with("a: 1| folded"),
        with("Content-Length : 1"),
        with("Content-Length: +1"),
        with("Content-Length: 1, 1"),
        with("Content-Length: 1|Content-Length: 2"),
        with("Content-Length: 18446744073709551616"),
        with("Content-Length: 9"),
        with("Transfer-Encoding: gzip, chunked"),
        with("Transfer-Encoding: chunked|Transfer-Encoding: chunked"),
        with(&format!("a: {:200}", "a")),
        format!("{CHUNKED}||"),
        format!("{CHUNKED}1|ab|0||"),
        format!("{CHUNKED}1\na|0||"),
        format!("{CHUNKED}10000000000000000||"),
        format!("{CHUNKED}1;{:1024}|a|0||", "a"),
        format!("{CHUNKED}1|a|0|"),
        format!("{CHUNKED}0|\n||"),
        format!("{CHUNKED}0|no colon||"),
    ] {
        assert_eq!(decode(&text), None, "{text}");
    }
}

#[test]
fn damaged_response_is_the_same_in_any_pieces() {
    let samples = [
        "HTTP/1.1 200 OK|Content-Length: 5|Empty:||hello",
        "|HTTP/1.0 200 Fine\nServer: a\n\nuntil the end",
        "HTTP/1.1 103 Soon|Link: a||HTTP/1.1 204 No Content||",
        "HTTP/1.1 101 Go|Upgrade: a||",
        &format!("{CHUNKED}1;a=b|a|A|0123456789|0||"),
        &format!("{CHUNKED}2 |ab|0|Sum: 1|Sum: 2||"),
    ];
    let results = check_any_split(&samples, Decoded::of);
    let fails_in_body = |one: &Decoded| one.head.is_some() && one.end.is_none();
    assert!(results.iter().any(fails_in_body));
    assert!(results.iter().any(|one| one.head.is_none()));
    assert!(results.iter().any(|one| one.trailers.is_some()));
}
