//! Plays the agent of Fairlead's proxy.

use std::{collections::BTreeSet, net::Ipv4Addr, time::Duration};

use anyhow::{Result, ensure};
use fairlead_proto_proxy::{
    Attachment, Certificate, Endpoint, Item, Listener, Match, Origin, Reply, Request, Route,
    Settings, Site, Target, Update, Upstream, item::Value, r#match::Path, request,
};
use fairlead_supervisor::{Connection, Daemon, Supervisor};

use super::{Bench, Proxy};
use crate::{backend, tls::HOST};

pub(super) const ARGUMENTS: &str = "--socket proxy.sock --state state --address 127.0.0.1";
const LISTENERS: [&str; 2] = ["listener/http", "listener/https"];
const CERTIFICATE: &str = "certificate/Secret/bench/tls";
const UPSTREAM: &str = "upstream/bench/web/80";

pub(crate) struct Agent {
    connection: Connection,
    ports: [u16; 2],
    generation: u64,
}

/// A path of an Ingress. All lead to the backend.
pub(crate) struct Rule {
    pub(crate) host: String,
    pub(crate) prefix: String,
}

impl Agent {
    /// Fails if the proxy does not listen yet.
    pub(crate) async fn of(proxy: &Proxy) -> Result<Self> {
        let socket = proxy.folder.path().join("proxy.sock");
        // Otherwise the supervisor would start a process of its own.
        tokio::net::UnixStream::connect(&socket).await?;
        let mut supervisor = Supervisor::new(Daemon {
            name: "the proxy",
            program: format!("/proc/{}/exe", proxy.pid()).into(),
            arguments: Vec::new(),
            socket,
            pause_max: Duration::ZERO,
        });
        Ok(Self {
            connection: supervisor.connect().await?,
            ports: proxy.ports,
            generation: 0,
        })
    }

    /// All items of a proxy that serves `rules`, with and without TLS.
    pub(crate) fn state(&self, bench: &Bench, rules: &[Rule]) -> Vec<Item> {
        let certificate = Value::Certificate(Certificate {
            chain_pem: bench.certificate.chain_pem.clone(),
            key_pem: bench.certificate.key_pem.clone(),
            origin: String::new(),
        });
        let upstream = Value::Upstream(Upstream {
            endpoints: vec![Endpoint {
                address: fairlead_proto::octets(Ipv4Addr::LOCALHOST.into()),
                port: backend::PORT.into(),
                name: "web".to_owned(),
                ..Endpoint::default()
            }],
            ..Upstream::default()
        });
        let mut items = vec![item(CERTIFICATE, certificate), item(UPSTREAM, upstream)];
        if bench.logs {
            let settings = Settings {
                logs_requests: true,
                ..Settings::default()
            };
            items.push(item("settings", Value::Settings(settings)));
        }
        let hosts: BTreeSet<&str> = rules.iter().map(|rule| &*rule.host).collect();
        for ((key, port), tls) in LISTENERS.into_iter().zip(self.ports).zip([false, true]) {
            let listener = Listener {
                public_port: port.into(),
                node_port: port.into(),
                tls,
                ..Listener::default()
            };
            items.push(item(key, Value::Listener(listener)));
            for host in &hosts {
                let site = Site {
                    listener: key.to_owned(),
                    hostname: (*host).to_owned(),
                    certificates: tls.then(|| CERTIFICATE.to_owned()).into_iter().collect(),
                    ..Site::default()
                };
                items.push(item(&site_key(key, host), Value::Site(site)));
            }
        }
        items.extend(rules.iter().map(|rule| rule.item(0)));
        items
    }

    /// Returns when the proxy serves the items. With `whole`, they replace all others.
    pub(crate) async fn update(&mut self, items: Vec<Item>, whole: bool) -> Result<()> {
        self.generation += 1;
        let request = Some(request::Request::Update(Update {
            generation: self.generation,
            whole,
            items,
            removed: Vec::new(),
        }));
        let Reply { faults, .. } = self.connection.request(&Request { request }).await?;
        ensure!(faults.is_empty(), "the proxy cannot use {faults:?}");
        Ok(())
    }
}

impl Rule {
    /// By their numbers. The first of each are those of the usual request.
    pub(crate) fn new(host: usize, path: usize) -> Self {
        Self {
            host: format!("h{host:04}.bench.example"),
            prefix: format!("/p{path}"),
        }
    }

    pub(super) fn for_all_paths() -> Self {
        Self {
            host: HOST.to_owned(),
            prefix: "/".to_owned(),
        }
    }

    /// Unless `status` is 0, the proxy itself answers with it.
    pub(crate) fn item(&self, status: u16) -> Item {
        let attachment = |listener| Attachment {
            site: site_key(listener, &self.host),
            hostnames: Vec::new(),
        };
        let route = Route {
            origin: Some(Origin {
                kind: "Ingress".to_owned(),
                namespace: "bench".to_owned(),
                name: self.host.clone(),
                rule: format!("{}{}", self.host, self.prefix),
            }),
            attachments: LISTENERS.map(attachment).into(),
            matches: vec![Match {
                path: Some(Path::Prefix(self.prefix.clone())),
                ..Match::default()
            }],
            targets: vec![Target {
                upstream: UPSTREAM.to_owned(),
                weight: 1,
                filters: None,
            }],
            status: status.into(),
            ..Route::default()
        };
        let key = format!("route/Ingress/bench/{}{}", self.host, self.prefix);
        item(&key, Value::Route(route))
    }
}

fn site_key(listener: &str, host: &str) -> String {
    format!("site/{listener}/{host}")
}

fn item(key: &str, value: Value) -> Item {
    Item {
        key: key.to_owned(),
        value: Some(value),
    }
}
