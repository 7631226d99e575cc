//! Asking others about names that are not the cluster's.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use fairlead_config::ResolvConf;
use fairlead_views::dns::Counter;
use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, Record},
};
use tokio::{
    net::{TcpStream, UdpSocket},
    time::{Instant, timeout, timeout_at},
};

use crate::{
    Config,
    cache::{Cache, Key},
    counters::Counters,
    message::{Request, question},
    overrides::Overrides,
    resolution::Reply,
    shares::{Asker, Shares},
};

/// How long one server may take.
const RESPONSE_WAIT_MAX: Duration = Duration::from_millis(1_500);
/// How long all of them may: resolvers give up after five seconds (resolv.conf(5), `timeout`).
const ALL_RESPONSES_WAIT_MAX: Duration = Duration::from_millis(4_500);
/// How often each server is asked.
const ROUNDS: usize = 2;
/// Questions that wait for others at a time. Each has a socket of its own, so that its port, too, has
/// to be guessed by whoever would answer in another's name (RFC 5452 §4.5).
const QUESTIONS_MAX: usize = 512;
const PORT: u16 = 53;

/// Who is asked.
#[derive(Debug, PartialEq)]
pub(crate) enum Servers {
    /// Always these.
    Fixed(Vec<SocketAddr>),
    /// Those that a file in the form of resolv.conf(5) names now.
    File(PathBuf),
}

impl Servers {
    pub(crate) fn of(config: &Config) -> Self {
        if config.upstreams.is_empty() {
            Self::File(config.resolv_conf.clone())
        } else {
            Self::Fixed(config.upstreams.clone())
        }
    }
}

/// Others, and what they answered before.
pub(crate) struct Upstream {
    settings: Mutex<Arc<(Servers, Overrides)>>,
    /// Never asked: they are ourselves.
    own: Mutex<Vec<IpAddr>>,
    /// The file as it was last, by the time it was changed.
    read: Mutex<Option<(SystemTime, Vec<SocketAddr>)>>,
    cache: Mutex<Cache>,
    questions: Shares,
    counters: Arc<Counters>,
}

/// Why a server gave no response.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error("cannot be asked")]
    Io(#[from] io::Error),
    #[error("did not answer in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
}

impl Upstream {
    pub(crate) fn new(servers: Servers, counters: Arc<Counters>) -> Self {
        Self {
            settings: Mutex::new(Arc::new((servers, Overrides::default()))),
            own: Mutex::default(),
            read: Mutex::default(),
            cache: Mutex::default(),
            questions: Shares::new("forwarded questions", QUESTIONS_MAX, Arc::clone(&counters)),
            counters,
        }
    }

    /// Takes over the settings for outside names. If they have changed, the cached responses are dropped.
    pub(crate) fn configure(&self, config: &Config) {
        let new = Arc::new((Servers::of(config), Overrides::of(config)));
        if new != self.settings() {
            *self.settings.lock().unwrap_or_else(PoisonError::into_inner) = new;
            *self.read.lock().unwrap_or_else(PoisonError::into_inner) = None;
            *self.cache() = Cache::default();
        }
    }

    fn settings(&self) -> Arc<(Servers, Overrides)> {
        Arc::clone(&self.settings.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Says which addresses are the cluster's own DNS.
    pub(crate) fn set_own(&self, own: Vec<IpAddr>) {
        *self.own.lock().unwrap_or_else(PoisonError::into_inner) = own;
    }

    /// How many responses are kept.
    pub(crate) fn cached(&self) -> usize {
        self.cache().len()
    }

    /// See [`Cache::answers`].
    pub(crate) fn cached_answers(
        &self,
        is_wanted: impl Fn(&Name) -> bool,
    ) -> Vec<(Name, Vec<Record>, Duration)> {
        self.cache().answers(is_wanted, now())
    }

    /// The servers for names outside all stub domains, in order.
    pub(crate) fn servers(&self) -> Vec<SocketAddr> {
        self.without_own(match &self.settings().0 {
            Servers::Fixed(servers) => servers.clone(),
            Servers::File(path) => self.of_file(path),
        })
    }

    fn without_own(&self, servers: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        let others = servers.into_iter();
        others
            .filter(|server| !own.contains(&server.ip()))
            .collect()
    }

    fn of_file(&self, path: &Path) -> Vec<SocketAddr> {
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(changed) = fs::metadata(path).and_then(|file| file.modified()) else {
            return read
                .as_ref()
                .map(|(_, servers)| servers.clone())
                .unwrap_or_default();
        };
        if let Some((known, servers)) = &*read
            && *known == changed
        {
            return servers.clone();
        }
        let servers: Vec<SocketAddr> = ResolvConf::read(path)
            .unwrap_or_default()
            .nameservers
            .into_iter()
            .map(|address| SocketAddr::new(address, PORT))
            .collect();
        *read = Some((changed, servers.clone()));
        servers
    }

    /// The response to a question: what is kept, or what a server says now. SERVFAIL if none does.
    pub(crate) async fn resolve(&self, asker: &Asker, request: &Request, query: &Query) -> Reply {
        if let Some(reply) = self.settings().1.resolve(query) {
            return reply;
        }
        let key = Key::new(query, request.wants_signatures, request.checks_itself());
        if let Some(reply) = self.kept(&key) {
            return reply;
        }
        let asking = Box::pin(self.ask(request, query));
        // A lack of capacity says nothing about the name, so it is not cached.
        let Some(reply) = self.questions.run(asker, asking).await else {
            return Reply::error(ResponseCode::ServFail);
        };
        self.cache().insert(asker, key, &reply, now());
        reply
    }

    fn kept(&self, key: &Key) -> Option<Reply> {
        let reply = self.cache().get(key, now())?;
        self.counters.add(Counter::CacheHits);
        Some(reply)
    }

    async fn ask(&self, request: &Request, query: &Query) -> Reply {
        self.counters.add(Counter::Forwarded);
        let started = Instant::now();
        let reply = self.ask_in_turn(request, query).await;
        self.counters.add_forwarding(started.elapsed());
        reply
    }

    async fn ask_in_turn(&self, request: &Request, query: &Query) -> Reply {
        let servers = match self.settings().1.servers_for(query.name()) {
            Some(stub) => self.without_own(stub.to_vec()),
            None => self.servers(),
        };
        let deadline = Instant::now() + ALL_RESPONSES_WAIT_MAX;
        let mut worst = Reply::error(ResponseCode::ServFail);
        for server in servers.iter().cycle().take(servers.len() * ROUNDS) {
            let until = deadline.min(Instant::now() + RESPONSE_WAIT_MAX);
            if until <= Instant::now() {
                break;
            }
            match self.ask_one(*server, request, query, until).await {
                Ok(message) if is_usable(message.response_code) => return message.into(),
                // Another may know, or be willing.
                Ok(message) => {
                    self.counters.add(Counter::UpstreamErrors);
                    worst.code = message.response_code;
                }
                Err(error) => {
                    self.counters.add(match error {
                        AskError::Timeout(_) => Counter::UpstreamTimeouts,
                        AskError::Io(_) => Counter::UpstreamErrors,
                    });
                    tracing::debug!(%server, %error, "a server gave no answer");
                }
            }
        }
        worst
    }

    async fn ask_one(
        &self,
        server: SocketAddr,
        request: &Request,
        query: &Query,
        deadline: Instant,
    ) -> Result<Message, AskError> {
        let id = rand::random();
        let bytes = question(id, request, query);
        let message = timeout_at(deadline, over_udp(server, &bytes, id, query)).await??;
        if !message.truncation {
            return Ok(message);
        }
        self.counters.add(Counter::UpstreamTruncated);
        let whole = timeout(RESPONSE_WAIT_MAX, over_tcp(server, &bytes, id, query)).await;
        match whole.map_err(AskError::from).flatten() {
            // Many firewalls let no TCP through: a part of the response is better than none.
            Err(_) if !message.answers.is_empty() => Ok(message),
            whole => whole,
        }
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// As tests pause it.
fn now() -> std::time::Instant {
    Instant::now().into_std()
}

/// Whether another server need not be asked.
fn is_usable(code: ResponseCode) -> bool {
    matches!(code, ResponseCode::NoError | ResponseCode::NXDomain)
}

async fn over_udp(
    server: SocketAddr,
    bytes: &[u8],
    id: u16,
    query: &Query,
) -> Result<Message, AskError> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    Ok(fairlead_dns_client::over_udp(&socket, bytes, id, query).await?)
}

async fn over_tcp(
    server: SocketAddr,
    bytes: &[u8],
    id: u16,
    query: &Query,
) -> Result<Message, AskError> {
    let stream = TcpStream::connect(server).await?;
    Ok(fairlead_dns_client::over_tcp(stream, bytes, id, query).await?)
}

#[cfg(test)]
mod tests;
