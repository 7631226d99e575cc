use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures::task::AtomicWaker;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::{
    Caller, Gate, Holder,
    capacity::{Limit, Stay},
    inbox::{Inbox, Scanner},
};

/// A TLS stream that fails once its [`Gate`] has cut it.
pub struct Connection {
    tls: TlsStream<TcpStream>,
    caller: Caller,
    inbox: Inbox,
    scanner: Scanner,
    pass: Option<(Gate, Arc<Pass>)>,
    pub(super) switch: Arc<Switch>,
    /// One for each limit towards which it counts.
    stays: Vec<Stay>,
}

/// What a gate keeps of an open connection.
pub(super) struct Pass {
    pub(super) number: u64,
    pub(super) holder: Arc<Holder>,
    switch: Arc<Switch>,
}

/// Ends a connection from outside.
#[derive(Default)]
pub(super) struct Switch {
    is_cut: AtomicBool,
    reader: AtomicWaker,
}

impl Pass {
    pub(super) fn new(number: u64, holder: Holder) -> Self {
        Self {
            number,
            holder: Arc::new(holder),
            switch: Arc::default(),
        }
    }

    pub(super) fn cut(&self) {
        self.switch.cut();
    }
}

impl Switch {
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

    /// Its unread HTTP/2 frames.
    pub fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    pub(super) fn new(tls: TlsStream<TcpStream>, caller: Caller) -> Self {
        Self {
            tls,
            caller,
            inbox: Inbox::default(),
            scanner: Scanner::default(),
            pass: None,
            switch: Arc::default(),
            stays: Vec::new(),
        }
    }

    pub(super) fn with_pass(tls: TlsStream<TcpStream>, gate: Gate, pass: Arc<Pass>) -> Self {
        Self {
            tls,
            caller: Caller::Known(Arc::clone(&pass.holder)),
            inbox: pass.holder.inbox.clone(),
            scanner: Scanner::default(),
            switch: Arc::clone(&pass.switch),
            pass: Some((gate, pass)),
            stays: Vec::new(),
        }
    }

    pub(super) fn keep(&mut self, stay: Stay) {
        self.stays.push(stay);
    }

    /// Also counts towards `limit` from now on, for its address.
    pub(super) fn enter(&mut self, limit: Arc<Limit>) -> io::Result<()> {
        let address = self.tls.get_ref().0.peer_addr()?.ip();
        let entry = limit.enter(address)?;
        let stay = limit.stay(entry, address, None, Arc::clone(&self.switch))?;
        self.keep(stay);
        Ok(())
    }

    fn uncut(&mut self) -> io::Result<Pin<&mut TlsStream<TcpStream>>> {
        if self.switch.is_cut.load(Ordering::Acquire) {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the client's certificate counts no longer, or the member has too many connections",
            ));
        }
        Ok(Pin::new(&mut self.tls))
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
        self.switch.reader.register(context.waker());
        self.uncut()?;
        ready!(self.inbox.poll_capacity(context));
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.tls).poll_read(context, buffer))?;
        let arrival = self.scanner.scan(&buffer.filled()[start..]);
        self.inbox.note(&arrival);
        Poll::Ready(Ok(()))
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
