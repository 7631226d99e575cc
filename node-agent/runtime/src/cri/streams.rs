//! Exec and attach through a runtime's streaming server.
//!
//! The agent speaks SPDY to it, because only newer runtimes can half-close a WebSocket.

use std::io;

use fairlead_http::Upgraded;
use fairlead_shim::protocol::ContainerRecord;
use fairlead_stream::pod::{Input, Output, StdioOptions};
use fairlead_stream::spdy::{Codec, Frame};
use fairlead_stream::{Receiver, Sender, Stream};
use futures::{Sink, SinkExt, StreamExt};
use http::{Request, StatusCode, Uri, header};
use k8s_cri::v1 as cri;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_util::codec::Framed;

use super::CriRuntime;
use crate::RuntimeError;

/// The ids of SPDY's streams. Those of a client are odd, and must be opened in rising order.
const STATUS: u32 = 1;
const STDIN: u32 = 3;
const STDOUT: u32 = 5;
const STDERR: u32 = 7;
const RESIZE: u32 = 9;
const STATUS_BYTES_MAX: usize = 64 << 10;

impl CriRuntime {
    /// Asks for the address at which a command, or with an empty `argv` the main process, can be reached once.
    pub(super) async fn stream_url(
        &self,
        uid: &str,
        run: &ContainerRecord,
        argv: &[String],
        stdio: StdioOptions,
    ) -> Result<String, RuntimeError> {
        let (container_id, cmd) = (self.id_of(uid, &run.id)?, argv.to_vec());
        let StdioOptions {
            stdin,
            stdout,
            stderr,
            tty,
        } = offered(stdio);
        if cmd.is_empty() {
            let request = cri::AttachRequest {
                container_id,
                stdin,
                stdout,
                stderr,
                tty,
            };
            return Ok(self
                .call("attach to the container", self.client().attach(request))
                .await?
                .url);
        }
        let request = cri::ExecRequest {
            container_id,
            cmd,
            stdin,
            stdout,
            stderr,
            tty,
        };
        Ok(self
            .call("run the command", self.client().exec(request))
            .await?
            .url)
    }
}

/// A terminal has no second output.
fn offered(stdio: StdioOptions) -> StdioOptions {
    StdioOptions {
        stderr: stdio.stderr && !stdio.tty,
        ..stdio
    }
}

/// Serves `stream` until the process exits or the client leaves.
pub(super) async fn relay(url: &str, stdio: StdioOptions, Stream { sender, receiver }: Stream) {
    let conversation = async {
        let (mut frames, incoming) = open(url, offered(stdio)).await?.split();
        tokio::select! {
            code = copy_output(incoming, &sender) => code,
            Err(error) = copy_input(receiver, &mut frames, stdio) => Err(error),
        }
    };
    let outcome = tokio::select! {
        outcome = conversation => outcome,
        () = sender.closed() => return,
    };
    match outcome {
        Ok(code) => {
            let _client_left = Output::Exit(code).send(&sender).await;
            sender.finish();
        }
        Err(error) => sender.fail(error.to_string()),
    }
}

async fn open(url: &str, stdio: StdioOptions) -> io::Result<Framed<Upgraded, Codec>> {
    let url: Uri = url.parse().map_err(io::Error::other)?;
    let server = url.authority().filter(|_| url.scheme_str() == Some("http"));
    let server = server
        .ok_or_else(|| io::Error::other("the runtime's streaming server must use plain HTTP"))?;
    let socket = TcpStream::connect(server.as_str()).await?;
    socket.set_nodelay(true)?;
    let request = Request::post(url.path())
        .header(header::HOST, server.as_str())
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "SPDY/3.1")
        .header("x-stream-protocol-version", "v4.channel.k8s.io")
        .body(String::new());
    let response = fairlead_http::send(socket, request.map_err(io::Error::other)?).await;
    let response = response.map_err(io::Error::other)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(io::Error::other(format!(
            "the runtime's streaming server answered {}",
            response.status()
        )));
    }
    let upgraded = fairlead_http::upgrade(response)
        .await
        .map_err(io::Error::other)?;
    let mut frames = Framed::new(upgraded, Codec::default());
    for (stream, kind, is_wanted) in [
        (STATUS, "error", true),
        (STDIN, "stdin", stdio.stdin),
        (STDOUT, "stdout", stdio.stdout),
        (STDERR, "stderr", stdio.stderr),
        (RESIZE, "resize", stdio.tty),
    ] {
        if is_wanted {
            let headers = [("streamtype".to_owned(), kind.to_owned())].into();
            frames
                .send(Frame::SynStream {
                    stream,
                    headers,
                    fin: false,
                })
                .await?;
            // The server drops data that arrives before its reply.
            match frames.next().await.transpose()? {
                Some(Frame::SynReply { .. }) => {}
                other => {
                    return Err(io::Error::other(format!(
                        "the runtime refused {kind}: {other:?}"
                    )));
                }
            }
        }
    }
    Ok(frames)
}

/// A runtime that no longer reads has its reason in the output, so only the client's failure is an error.
async fn copy_input(
    mut receiver: Receiver,
    frames: &mut (impl Sink<Frame> + Unpin),
    stdio: StdioOptions,
) -> io::Result<()> {
    while let Some(input) = Input::recv(&mut receiver).await.map_err(io::Error::other)? {
        let frame = match input {
            Input::Stdin(data) if stdio.stdin => Frame::data(STDIN, data),
            Input::CloseStdin if stdio.stdin => Frame::fin(STDIN),
            Input::Resize { columns, rows } if stdio.tty => Frame::data(
                RESIZE,
                json!({"Width": columns, "Height": rows}).to_string(),
            ),
            Input::Stdin(_) | Input::CloseStdin | Input::Resize { .. } => continue,
        };
        if frames.send(frame).await.is_err() {
            break;
        }
    }
    Ok(())
}

async fn copy_output(
    mut frames: impl futures::Stream<Item = io::Result<Frame>> + Unpin,
    sender: &Sender,
) -> io::Result<u8> {
    let mut status = Vec::new();
    // The status follows all output.
    while let Some(frame) = frames.next().await {
        let output = match frame? {
            Frame::Data {
                stream: STDOUT,
                data,
                ..
            } => Output::Stdout(data),
            Frame::Data {
                stream: STDERR,
                data,
                ..
            } => Output::Stderr(data),
            Frame::Data {
                stream: STATUS,
                data,
                ..
            } if status.len() < STATUS_BYTES_MAX => {
                status.extend_from_slice(&data);
                match serde_json::from_slice(&status) {
                    Ok(status) => return exit_code(&status),
                    Err(_incomplete) => continue,
                }
            }
            _ => continue,
        };
        output.send(sender).await.map_err(io::Error::other)?;
    }
    Err(io::Error::other(
        "the runtime closed the stream without an exit code",
    ))
}

/// Reads a `Status` of the API.
fn exit_code(status: &Value) -> io::Result<u8> {
    if status["status"] == "Success" {
        return Ok(0);
    }
    let mut causes = status["details"]["causes"].as_array().into_iter().flatten();
    let cause = causes.find(|cause| cause["reason"] == "ExitCode");
    let code = cause.and_then(|cause| cause["message"].as_str()?.parse().ok());
    code.ok_or_else(|| {
        io::Error::other(
            status["message"]
                .as_str()
                .unwrap_or("the runtime failed")
                .to_owned(),
        )
    })
}
