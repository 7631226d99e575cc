use std::fs;

use super::*;

/// Sends a request to the file broker's loop, whether the grant covers it or not.
fn send(grant: &Grant, action: Action, path: &Path, data: &str) -> io::Result<Response> {
    let (own, brokers) = UnixStream::pair().unwrap();
    thread::scope(|scope| {
        scope.spawn(move || serve(grant, &brokers));
        wire::send_request(&own, &Request::new(action, path, data.as_bytes())).unwrap();
        let response = wire::receive_response(&own).unwrap();
        drop(own);
        response
    })
}

#[test]
fn file_broker_refuses_whatever_its_grant_does_not_cover() {
    let top = tempfile::tempdir().unwrap();
    let at = |name: &str| top.path().join(name);
    fs::create_dir_all(at("logs/own.folder")).unwrap();
    for name in ["own", "logs/own", "logs/other", "logs/own.folder/own"] {
        fs::write(at(name), "text").unwrap();
    }
    let is_own = |name: &str| name.starts_with("own");
    let files = Grant::files([at("logs/own")]);
    let readable = Grant::readable(&at("logs"), is_own);
    let writable = Grant::writable(&at("logs"), is_own);
    let outside = at("own").display().to_string();
    for (grant, action, path, data) in [
        (&files, Action::Open, "logs/other", ""),
        (&files, Action::Append, "logs/own", ""),
        (&readable, Action::Replace, "logs/own", ""),
        (&readable, Action::Remove, "logs/own", ""),
        (&writable, Action::Open, "logs/other", ""),
        (&writable, Action::Open, "logs", ""),
        (&writable, Action::Open, "logs/../own", ""),
        (&writable, Action::Open, "logs/own.folder/own", ""),
        (&writable, Action::Open, "logs/own.folder/..", ""),
        (&writable, Action::List, "logs/own.folder", ""),
        (&writable, Action::MakeFolder, "logs/own.new", ""),
        (&writable, Action::Rename, "logs/other", "own"),
        (&writable, Action::Rename, "logs/own", "other"),
        (&writable, Action::Rename, "logs/own", "../own"),
        (&writable, Action::Rename, "logs/own", outside.as_str()),
    ] {
        let refusal = send(grant, action, &at(path), data).map(drop);
        let kind = refusal.map_err(|error| error.kind());
        let case = format!("{action:?} {path} {data}");
        assert_eq!(kind, Err(io::ErrorKind::PermissionDenied), "{case}");
    }

    send(&writable, Action::Replace, &at("logs/own.1"), "new").unwrap();
    send(&writable, Action::Rename, &at("logs/own.1"), "own").unwrap();
    let file = send(&files, Action::Open, &at("logs/own"), "").unwrap();
    let text = io::read_to_string(file.into_file().unwrap());
    assert_eq!(text.unwrap(), "new");
    let missing = send(&readable, Action::Find, &at("logs/own.1"), "");
    assert_eq!(missing.unwrap_err().kind(), io::ErrorKind::NotFound);
    fs::remove_dir_all(at("logs/own.folder")).unwrap();
    let listed = send(&readable, Action::List, &at("logs"), "").unwrap();
    assert_eq!(listed.bytes, b"own\0");
}

#[test]
fn task_gives_its_output_or_its_complaint() {
    let task = Grant::task("echo", |input| match input {
        [] => Err(io::Error::other("say something")),
        _ => Ok(Response::with_bytes(input.to_vec())),
    });
    let run = |input| send(&task, Action::Run, Path::new("echo"), input);
    assert_eq!(run("a").unwrap().bytes, b"a");
    assert_eq!(run("").unwrap_err().to_string(), "say something");
}
