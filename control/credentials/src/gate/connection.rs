use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::{Caller, Gate, Holder};

/// A TLS stream that fails once its [`Gate`] has cut it.
pub struct Connection {
    tls: TlsStream<TcpStream>,
    caller: Caller,
    pass: Option<(Gate, Arc<Pass>)>,
}

/// What a gate keeps of an open connection.
pub(super) struct Pass {
    pub(super) number: u64,
    pub(super) holder: Arc<Holder>,
    is_cut: AtomicBool,
    reader: AtomicWaker,
}

impl Pass {
    pub(super) fn new(number: u64, holder: Holder) -> Self {
        Self {
            number,
            holder: Arc::new(holder),
            is_cut: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        }
    }

    pub(super) fn cut(&self) {
        self.is_cut.store(true, Ordering::Release);
        self.reader.wake();
    }
}

impl Connection {
    /// Who is at the other end.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn new(tls: TlsStream<TcpStream>, caller: Caller) -> Self {
        let pass = None;
        Self { tls, caller, pass }
    }

    pub(super) fn with_pass(tls: TlsStream<TcpStream>, gate: Gate, pass: Arc<Pass>) -> Self {
        Self {
            tls,
            caller: Caller::Known(Arc::clone(&pass.holder)),
            pass: Some((gate, pass)),
        }
    }

    fn uncut(&mut self) -> io::Result<Pin<&mut TlsStream<TcpStream>>> {
        match &self.pass {
            Some((_, pass)) if pass.is_cut.load(Ordering::Acquire) => Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the client's certificate counts no longer",
            )),
            Some(_) | None => Ok(Pin::new(&mut self.tls)),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some((gate, pass)) = &self.pass {
            gate.state().open.remove(&pass.number);
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some((_, pass)) = &self.pass {
            pass.reader.register(context.waker());
        }
        self.uncut()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.uncut()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.uncut()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.uncut()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.uncut()?.poll_shutdown(context)
    }
}
