//! Copies between a stream and the pipes or the terminal of a process.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use bytes::Bytes;
use fairlead_shim::protocol::Descriptor;
use fairlead_stream::pod::{Input, Output};
use fairlead_stream::{CHUNK_BYTES_MAX, Receiver, Sender, Stream};
use nix::unistd;
use tokio::io::unix::AsyncFd;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep_until};

use crate::{Process, sys};

/// The time that output is awaited after the exit. A background process may keep a pipe open.
const DRAIN_WAIT: Duration = Duration::from_secs(2);
/// The capacity of the largest pipe that an unprivileged process can make (pipe(7)).
const PIPE_BYTES_MAX: usize = 1 << 20;
/// Ctrl-D. A terminal cannot be half-closed.
const END_OF_FILE: u8 = 4;

/// The effect of the end of the client's input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum InputEnd {
    /// The process reads the end of its input.
    Close,
    /// The stream ends, and the process can get input from a later client.
    Detach,
}

/// Serves `stream` until the process exits or the client leaves. Without `wants_stdout`, that
/// output is discarded: a terminal must be read in any case.
pub(crate) async fn relay(
    process: Process,
    wants_stdout: bool,
    input_end: InputEnd,
    Stream { sender, receiver }: Stream,
) {
    let outcome = tokio::select! {
        outcome = copy(process, wants_stdout, input_end, &sender, receiver) => outcome,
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

async fn copy(
    Process {
        mut descriptors,
        exit,
    }: Process,
    wants_stdout: bool,
    input_end: InputEnd,
    sender: &Sender,
    receiver: Receiver,
) -> io::Result<u8> {
    let terminal = descriptors.remove(&Descriptor::Terminal);
    let mut take = |which| descriptors.remove(&which).map(sys::register).transpose();
    let stdin = take(Descriptor::Stdin)?;
    let (stdout, stderr) = (take(Descriptor::Stdout)?, take(Descriptor::Stderr)?);
    let deadline = SetOnce::new();
    let running = async {
        let code = tokio::select! {
            code = exit => code,
            detached = copy_input(receiver, stdin, terminal, input_end) => detached.map(|()| 0),
        };
        deadline
            .set(Instant::now() + DRAIN_WAIT)
            .expect("it is set only here");
        code
    };
    let (code, (), ()) = tokio::join!(
        running,
        copy_output(
            stdout,
            Output::Stdout,
            wants_stdout.then_some(sender),
            &deadline
        ),
        copy_output(stderr, Output::Stderr, Some(sender), &deadline),
    );
    code
}

/// Returns `Ok` only if the client detaches.
async fn copy_input(
    mut receiver: Receiver,
    mut stdin: Option<AsyncFd<OwnedFd>>,
    terminal: Option<OwnedFd>,
    input_end: InputEnd,
) -> io::Result<()> {
    while let Some(input) = Input::recv(&mut receiver).await.map_err(io::Error::other)? {
        match (input, &stdin, &terminal) {
            (Input::Resize { columns, rows }, _, Some(terminal)) => {
                sys::resize_terminal(terminal.as_fd(), columns, rows)?;
            }
            (Input::Resize { .. }, _, None) | (_, None, _) => {}
            (Input::Stdin(data), Some(fd), _) => write_all(fd, &data).await,
            (Input::CloseStdin, ..) if input_end == InputEnd::Detach => return Ok(()),
            (Input::CloseStdin, Some(fd), Some(_)) => write_all(fd, &[END_OF_FILE]).await,
            (Input::CloseStdin, Some(_), None) => stdin = None,
        }
    }
    drop(stdin);
    std::future::pending().await
}

/// Discards the data if the process has closed its input.
async fn write_all(fd: &AsyncFd<OwnedFd>, mut data: &[u8]) {
    while !data.is_empty()
        && let Ok(mut guard) = fd.writable().await
        // A full terminal that has hung up stays ready, and still returns EAGAIN.
        && !guard.ready().is_write_closed()
    {
        match guard.try_io(|fd| Ok(unistd::write(fd, data)?)) {
            Ok(Ok(count)) => data = &data[count..],
            Ok(Err(_)) => return,
            Err(_would_block) => {}
        }
    }
}

/// Copies until the output ends. After `deadline` it only empties the pipe, so a slow client still
/// gets everything that the process wrote.
async fn copy_output(
    fd: Option<AsyncFd<OwnedFd>>,
    message: fn(Bytes) -> Output,
    sender: Option<&Sender>,
    deadline: &SetOnce<Instant>,
) {
    let Some(fd) = fd else { return };
    let mut buffer = vec![0; CHUNK_BYTES_MAX];
    let mut late_bytes = 0;
    while late_bytes < PIPE_BYTES_MAX {
        let mut read = || io::Result::Ok(unistd::read(&fd, &mut buffer)?);
        let result = tokio::select! {
            biased;
            () = async { sleep_until(*deadline.wait().await).await } => {
                read().inspect(|count| late_bytes += count)
            }
            ready = fd.readable() => {
                let Ok(mut guard) = ready else { return };
                let has_hung_up = guard.ready().is_read_closed();
                match guard.try_io(|_| read()) {
                    Ok(result) => result,
                    // A terminal stays ready after a hangup, even if the process reopens it.
                    Err(_would_block) if has_hung_up => return,
                    Err(_would_block) => continue,
                }
            }
        };
        // A terminal reports its end as EIO.
        let Ok(count @ 1..) = result else { return };
        if let Some(sender) = sender {
            let _client_left = message(Bytes::copy_from_slice(&buffer[..count]))
                .send(sender)
                .await;
        }
        // Nothing above waits if the output is discarded.
        tokio::task::coop::consume_budget().await;
    }
}
