//! Starts the proxies, each with the same task. The peers' configurations lie beside `fairlead.rs`.

pub(crate) mod fairlead;

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs::{self, File},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use bench_proxy::machine::Cpus;
use clap::ValueEnum;
use rustls::ClientConfig;
use serde::Serialize;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use self::fairlead::{Agent, Rule};
use crate::{
    backend,
    client::{Door, Http1, Request},
    tls::{Certificate, HOST},
};

const START_MAX: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(20);
/// The file with all that a proxy prints.
const LOG: &str = "log";

/// Every proxy finds all of them in its folder. `@NAME@` stands for a value.
const FILES: [(&str, &str); 5] = [
    ("nginx.conf", include_str!("proxies/nginx.conf")),
    ("haproxy.cfg", include_str!("proxies/haproxy.cfg")),
    ("openssl.cnf", include_str!("proxies/openssl.cnf")),
    ("traefik.yaml", include_str!("proxies/traefik.yaml")),
    ("routes.yaml", include_str!("proxies/routes.yaml")),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Fairlead,
    /// The build that `--earlier` names.
    #[value(skip)]
    Earlier,
    Nginx,
    Haproxy,
    Traefik,
}

/// A client's protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http,
    /// With HTTP/1.1 inside.
    Tls,
    Http2,
}

/// The setting that all proxies of a run share.
pub(crate) struct Bench {
    pub(crate) cpus: Cpus,
    /// The threads of Fairlead's proxy.
    workers: usize,
    fairlead: PathBuf,
    earlier: Option<PathBuf>,
    peers: Option<PathBuf>,
    pub(crate) certificate: Certificate,
    next_port: Cell<u16>,
}

/// It is killed when dropped.
pub(crate) struct Proxy {
    pub(crate) kind: Kind,
    process: Child,
    folder: TempDir,
    /// For plain HTTP, and for TLS.
    ports: [u16; 2],
    /// For HTTP/1.1, and for HTTP/2.
    clients: [Arc<ClientConfig>; 2],
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Fairlead => "Fairlead",
            Self::Earlier => "earlier",
            Self::Nginx => "nginx",
            Self::Haproxy => "HAProxy",
            Self::Traefik => "Traefik",
        }
    }

    fn is_ours(self) -> bool {
        matches!(self, Self::Fairlead | Self::Earlier)
    }

    /// The arguments with which it serves, and the one with which it prints its version.
    fn arguments(self) -> (&'static str, &'static str) {
        match self {
            Self::Fairlead | Self::Earlier => (fairlead::ARGUMENTS, "--version"),
            Self::Nginx => ("-p . -c nginx.conf", "-v"),
            Self::Haproxy => ("-db -f haproxy.cfg", "-v"),
            Self::Traefik => ("--configfile traefik.yaml", "version"),
        }
    }
}

impl Bench {
    pub(crate) fn new(
        cpus: Cpus,
        workers: usize,
        fairlead: Option<PathBuf>,
        earlier: Option<PathBuf>,
        peers: Option<PathBuf>,
    ) -> Result<Self> {
        let beside = std::env::current_exe()?.with_file_name("fairlead-proxy");
        Ok(Self {
            cpus: cpus.measuring_on(workers),
            workers,
            fairlead: std::path::absolute(fairlead.unwrap_or(beside))?,
            earlier: earlier.map(std::path::absolute).transpose()?,
            peers: peers.map(std::path::absolute).transpose()?,
            certificate: Certificate::new()?,
            next_port: Cell::new(backend::PORT + 1),
        })
    }

    /// The first line that each prints about its version.
    pub(crate) fn versions(&self, kinds: &[Kind]) -> Result<BTreeMap<Kind, String>> {
        let version = |&kind: &Kind| {
            let program = self.program(kind);
            let printed = Command::new(&program).arg(kind.arguments().1).output();
            let printed = printed.with_context(|| {
                format!("run {}; --proxy chooses other proxies", program.display())
            })?;
            let text = String::from_utf8([printed.stdout, printed.stderr].concat())?;
            Ok((kind, text.lines().next().unwrap_or_default().to_owned()))
        };
        kinds.iter().map(version).collect()
    }

    pub(crate) async fn start_all(&self, kinds: &[Kind]) -> Result<Vec<Proxy>> {
        let mut proxies = Vec::new();
        for &kind in kinds {
            proxies.push(self.start(kind).await?);
        }
        Ok(proxies)
    }

    /// Returns when the proxy serves the right certificate, and sends the backend the right headers.
    pub(crate) async fn start(&self, kind: Kind) -> Result<Proxy> {
        let port = self.next_port.replace(self.next_port.get() + 2);
        let ports = [port, port + 1];
        let client = |protocol| self.certificate.client(protocol);
        let clients = [client("http/1.1")?, client("h2")?];
        let folder = self.folder(ports).context("write a proxy's files")?;
        let log = File::create(folder.path().join(LOG))?;
        let mut command = Command::new(self.program(kind));
        command
            .args(kind.arguments().0.split(' '))
            .args(
                kind.is_ours()
                    .then(|| format!("--threads={}", self.workers)),
            )
            .current_dir(&folder)
            // A group's leader cannot start a session, which would get its own share of a busy CPU.
            .process_group(0)
            .env("OPENSSL_CONF", folder.path().join("openssl.cnf"))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let process = self.cpus.for_measured(async { command.spawn() }).await?;
        let mut proxy = Proxy {
            kind,
            process: process.with_context(|| format!("start {}", kind.name()))?,
            folder,
            ports,
            clients,
        };
        let began = Instant::now();
        loop {
            let checked = timeout(START_MAX, self.check(&proxy)).await;
            let Err(error) = checked.context("no answer").flatten() else {
                return Ok(proxy);
            };
            if began.elapsed() > START_MAX || proxy.process.try_wait()?.is_some() {
                bail!(error.context(proxy.describe()));
            }
            sleep(START_POLL).await;
        }
    }

    async fn check(&self, proxy: &Proxy) -> Result<()> {
        if proxy.kind.is_ours() {
            let mut agent = Agent::of(proxy).await?;
            let items = agent.state(self, &[Rule::for_all_paths()]);
            agent.update(items, true).await?;
        }
        let request = Request::new(HOST, backend::CHECK_PATH, false);
        for protocol in [Protocol::Http, Protocol::Tls] {
            let mut client = Http1::open(&proxy.door(protocol), &request).await?;
            client.get(&request).await?;
        }
        Ok(())
    }

    fn program(&self, kind: Kind) -> PathBuf {
        match kind {
            Kind::Fairlead => self.fairlead.clone(),
            Kind::Earlier => self.earlier.clone().unwrap_or_default(),
            peer => (self.peers.clone().unwrap_or_default()).join(peer.name().to_lowercase()),
        }
    }

    fn folder(&self, [http, tls]: [u16; 2]) -> Result<TempDir> {
        let folder = tempfile::tempdir()?;
        for (name, text) in FILES {
            let text = (text.replace("@HOST@", HOST))
                .replace("@HTTP@", &http.to_string())
                .replace("@TLS@", &tls.to_string())
                .replace("@BACKEND@", &backend::PORT.to_string());
            fs::write(folder.path().join(name), text)?;
        }
        let pem = [&*self.certificate.chain_pem, &self.certificate.key_pem].concat();
        fs::write(folder.path().join("tls.pem"), pem)?;
        Ok(folder)
    }
}

impl Proxy {
    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn door(&self, protocol: Protocol) -> Door {
        let ([http, tls], [http1, http2]) = (self.ports, &self.clients);
        let (port, tls) = match protocol {
            Protocol::Http => (http, None),
            Protocol::Tls => (tls, Some(http1.clone())),
            Protocol::Http2 => (tls, Some(http2.clone())),
        };
        Door { port, tls }
    }

    /// For errors: its name, and the end of its log.
    pub(crate) fn describe(&self) -> String {
        let log = fs::read_to_string(self.folder.path().join(LOG)).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(5)..].join("\n");
        format!("measure {}, whose log ends: {last}", self.kind.name())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _has_ended_already = self.process.kill().and_then(|()| self.process.wait());
    }
}
