//! Starts the proxies, each with the same task. The peers' configurations lie beside `fairlead.rs`.

mod access_log;
pub(crate) mod fairlead;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs::{self, File},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use bench_proxy::machine::{Cpus, cpu_time, memory_kib};
use clap::ValueEnum;
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use rustls::ClientConfig;
use serde::Serialize;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use self::{
    access_log::AccessLog,
    fairlead::{Agent, Rule},
};
use crate::{
    backend,
    client::{Door, Http1, Request},
    tls::{Certificate, HOST},
};

const START_MAX: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(20);
/// The file with all that a proxy prints.
const LOG: &str = "log";

/// Every proxy finds all of them in its folder. `@NAME@` stands for a value, and `#LOGS ` begins a line for the access log.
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
    /// Each proxy's threads or processes that serve clients.
    workers: usize,
    /// Whether the proxies write access logs.
    logs: bool,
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
    access_log: Option<RefCell<AccessLog>>,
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
        fairlead: Option<PathBuf>,
        earlier: Option<PathBuf>,
        peers: Option<PathBuf>,
    ) -> Result<Self> {
        let beside = std::env::current_exe()?.with_file_name("fairlead-proxy");
        Ok(Self {
            cpus,
            workers: 1,
            logs: false,
            fairlead: std::path::absolute(fairlead.unwrap_or(beside))?,
            earlier: earlier.map(std::path::absolute).transpose()?,
            peers: peers.map(std::path::absolute).transpose()?,
            certificate: Certificate::new()?,
            next_port: Cell::new(backend::PORT + 1),
        })
    }

    /// For the proxies that start from now on. Each worker gets a CPU.
    pub(crate) fn set_up(&mut self, workers: usize, logs: bool) {
        (self.cpus, self.workers, self.logs) = (self.cpus.measuring_on(workers), workers, logs);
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
        let output = match kind {
            // It cannot open a file for its log.
            Kind::Haproxy if self.logs => File::create(folder.path().join(access_log::NAME))?,
            _ => log.try_clone()?,
        };
        let own = [
            Some(format!("--threads={}", self.workers)),
            (self.logs).then(|| format!("--access-log={}", access_log::NAME)),
        ];
        let mut command = Command::new(self.program(kind));
        command
            .args(kind.arguments().0.split(' '))
            .args(own.into_iter().flatten().filter(|_| kind.is_ours()))
            .current_dir(&folder)
            // A group's leader cannot start a session, which would get its own share of a busy CPU.
            .process_group(0)
            .env("OPENSSL_CONF", folder.path().join("openssl.cnf"))
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(log);
        let process = self.cpus.for_measured(async { command.spawn() }).await?;
        let mut proxy = Proxy {
            kind,
            process: process.with_context(|| format!("start {}", kind.name()))?,
            access_log: (self.logs).then(|| RefCell::new(AccessLog::new(folder.path()))),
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
                .replace("@WORKERS@", &self.workers.to_string())
                .replace("@MASTER@", if self.workers > 1 { "on" } else { "off" })
                .replace("#LOGS ", if self.logs { "" } else { "# " })
                .replace("@BACKEND@", &backend::PORT.to_string());
            fs::write(folder.path().join(name), text)?;
        }
        let pem = [&*self.certificate.chain_pem, &self.certificate.key_pem].concat();
        fs::write(folder.path().join("tls.pem"), pem)?;
        Ok(folder)
    }
}

impl Proxy {
    fn pid(&self) -> u32 {
        self.process.id()
    }

    /// With its children: several workers of nginx are processes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let pid = self.pid();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        let children = children.expect("the kernel lists children (CONFIG_PROC_CHILDREN)");
        let children = children.split_whitespace().flat_map(str::parse);
        [pid].into_iter().chain(children).collect()
    }

    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        self.pids().into_iter().map(cpu_time).sum()
    }

    /// The sum of a line in its processes' `status`, such as `VmRSS`.
    pub(crate) fn memory_kib(&self, field: &str) -> Result<f64> {
        (self.pids().into_iter().map(|pid| memory_kib(pid, field))).sum()
    }

    /// Must follow each turn, so that no line of an access log is overwritten before it is counted.
    pub(crate) fn follow_log(&self) -> Result<()> {
        (self.access_log.as_ref()).map_or(Ok(()), |log| log.borrow_mut().follow())
    }

    /// Fails unless its access log, if it has one, gets a line for each of `requests` for `path`.
    pub(crate) async fn check_log(&self, requests: usize, path: &str) -> Result<()> {
        match &self.access_log {
            Some(log) => AccessLog::check(log, requests, path).await,
            None => Ok(()),
        }
    }

    pub(crate) fn door(&self, protocol: Protocol) -> Door {
        let ([http, tls], [http1, http2]) = (self.ports, &self.clients);
        let (port, tls) = match protocol {
            Protocol::Http => (http, None),
            Protocol::Tls => (tls, Some(http1.clone())),
            Protocol::Http2 => (tls, Some(http2.clone())),
        };
        Door {
            port,
            tls,
            trickle: None,
        }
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
        // The id of a process that has been waited for may be another's by now.
        if let Ok(None) = self.process.try_wait() {
            let _has_ended_since = killpg(Pid::from_raw(self.pid().cast_signed()), Signal::SIGKILL);
            let _is_killed = self.process.wait();
        }
    }
}
