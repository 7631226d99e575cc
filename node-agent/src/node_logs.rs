//! The node's own log files, as kubelet serves them below `/logs/`.

use std::{
    fmt::Write as _,
    fs::{self, File},
    io,
    os::fd::AsRawFd,
    path::Path,
};

use bytes::Bytes;
use fairlead_files::open_beneath;
use fairlead_stream::CHUNK_BYTES_MAX;
use fairlead_views::usage::NodeLogRequest;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::AsyncReadExt;
use tokio_util::io::ReaderStream;

/// The characters of a name that its link spells in percent-encoding.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'/');

/// A file or a list, in chunks.
pub(crate) type Content = BoxStream<'static, io::Result<Bytes>>;

/// Opens a file below `dir`, or lists a directory there. An empty `dir` has none.
///
/// # Errors
/// A message for the user.
pub(crate) async fn read(dir: &Path, request: NodeLogRequest) -> Result<Content, String> {
    if dir.as_os_str().is_empty() {
        return Err(
            "this node does not serve its logs: set node_logs_dir in its agent.toml".to_owned(),
        );
    }
    let (dir, NodeLogRequest { path }) = (dir.to_owned(), request);
    let opened = tokio::task::spawn_blocking(move || {
        open(&dir, &path).map_err(|error| format!("cannot read {}{path}: {error}", dir.display()))
    });
    opened.await.map_err(|error| error.to_string())?
}

fn open(dir: &Path, path: &str) -> io::Result<Content> {
    let found = open_beneath(dir, path)?;
    let (metadata, held) = (
        found.metadata()?,
        format!("/proc/self/fd/{}", found.as_raw_fd()),
    );
    if metadata.is_dir() {
        return Ok(stream::iter([Ok(list(&held)?.into())]).boxed());
    }
    // Opening a device or a pipe has effects. A final slash would give a file the media type of a list.
    if !metadata.is_file() || path.ends_with('/') {
        return Err(io::Error::other("it is not a regular file"));
    }
    // Up to its present end, because a log may grow faster than it is sent.
    let file = tokio::fs::File::from_std(File::open(held)?).take(metadata.len());
    Ok(ReaderStream::with_capacity(file, CHUNK_BYTES_MAX).boxed())
}

/// A page with a link to each entry of a directory.
fn list(dir: &str) -> io::Result<String> {
    let names = fs::read_dir(dir)?.map(|entry| {
        let entry = entry?;
        let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
        Ok(format!("{}{slash}", entry.file_name().display()))
    });
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    let mut page = "<!doctype html>\n<pre>\n".to_owned();
    for name in names {
        let text = name
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;");
        let link = utf8_percent_encode(&name, ESCAPED);
        writeln!(page, "<a href=\"{link}\">{text}</a>").map_err(io::Error::other)?;
    }
    Ok(page + "</pre>\n")
}

#[cfg(test)]
mod tests {
    use std::os::unix::{fs::symlink, net::UnixListener};

    use futures::TryStreamExt;

    use super::*;

    async fn get(dir: &Path, path: &str) -> Result<String, String> {
        let content = read(dir, NodeLogRequest::of(path).unwrap()).await?;
        let chunks: Vec<Bytes> = content.try_collect().await.unwrap();
        Ok(String::from_utf8(chunks.concat()).unwrap())
    }

    #[tokio::test]
    async fn only_files_below_the_directory_are_served() {
        let node = tempfile::tempdir().unwrap();
        let (dir, long) = (node.path().join("log"), "x".repeat(3 * CHUNK_BYTES_MAX));
        fs::create_dir_all(dir.join("pods/<b>")).unwrap();
        fs::write(dir.join("pods/0.log"), &long).unwrap();
        fs::write(node.path().join("key"), "secret").unwrap();
        symlink(dir.join("pods/0.log"), dir.join("link")).unwrap();
        symlink(node.path().join("key"), dir.join("escape")).unwrap();
        let _socket = UnixListener::bind(dir.join("socket")).unwrap();

        assert_eq!(get(&dir, "/logs/link").await, Ok(long));
        let page = get(&dir, "/logs/pods/").await.unwrap();
        let links = "<a href=\"0.log\">0.log</a>\n<a href=\"%3Cb%3E/\">&lt;b&gt;/</a>\n";
        assert!(page.contains(links), "{page}");
        for (dir, path, expected) in [
            (&*dir, "/logs/escape", "No such file"),
            (&*dir, "/logs/../key", "No such file"),
            (&*dir, "/logs/socket", "not a regular file"),
            (&*dir, "/logs/link/", "not a regular file"),
            (Path::new(""), "/logs/", "set node_logs_dir"),
        ] {
            let refusal = get(dir, path).await.unwrap_err();
            assert!(refusal.contains(expected), "{path}: {refusal}");
        }
    }
}
