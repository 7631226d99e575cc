//! Keeps a running member's certificates current: renews them, and follows the API's address and a rotation of the
//! authorities.

mod issued;
pub(crate) mod revocation;

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use anyhow::Context;
use fairlead_credentials::{Gate, Trust, rotation};
use fairlead_metrics::{Page, Type};
use fairlead_objects::api_address;
use fairlead_outbound::FrontProxy;
use fairlead_pki::{Leaf, Validity};
use fairlead_store::{Key, MemberId, Store};
use fairlead_views::vitals::Certificate;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

use self::issued::Issued;
use crate::{
    certificates::Authorities,
    config::{API_PORT, Config, Layout, peer_ip},
};

/// How often the certificates are compared with the clock. One long timer would miss that the clock was set, or that
/// the machine slept.
const LOOK_PERIOD: Duration = Duration::from_secs(10);
/// The log asks for a rotation this long before an authority expires.
const AUTHORITY_NOTICE: Duration = Duration::from_hours(365 * 24);

/// A member's certificates, and all that uses them.
pub(crate) struct Credentials {
    layout: Layout,
    /// With the options that are in force.
    config: Config,
    issued: watch::Sender<Arc<Issued>>,
    /// Held while the files are written.
    files: Mutex<()>,
    /// For users and agents.
    pub(crate) api_gate: Gate,
    /// For other members.
    pub(crate) peer_gate: Gate,
    trust: watch::Sender<Arc<Trust>>,
    front_proxy: watch::Sender<Arc<rustls::ClientConfig>>,
    aggregator: watch::Sender<Arc<Leaf>>,
}

impl Credentials {
    /// Takes the certificates on the disk, and replaces those that are due or have expired. `config` must have the
    /// options that are in force.
    pub(crate) fn load(layout: &Layout, config: Config) -> anyhow::Result<Arc<Self>> {
        let issued = Issued::load(layout, &config).context("cannot issue the certificates")?;
        let trust = &issued.authorities.trust;
        let connections = crate::descriptors::divide();
        Ok(Arc::new(Self {
            layout: Layout::new(layout.root()),
            config,
            files: Mutex::default(),
            api_gate: Gate::new(&issued.api, &trust.cluster.trusted_pem())?
                .with_capacity(connections.of_clients),
            peer_gate: Gate::new(&issued.peer, &trust.peers.trusted_pem())?
                .with_capacity(connections.of_peers),
            trust: watch::Sender::new(Arc::clone(trust)),
            front_proxy: watch::Sender::new(issued.front_proxy_tls()?),
            aggregator: watch::Sender::new(Arc::new(issued.aggregator.clone())),
            issued: watch::Sender::new(Arc::new(issued)),
        }))
    }

    pub(crate) fn authorities(&self) -> Arc<Authorities> {
        Arc::clone(&self.issued.borrow().authorities)
    }

    /// Writes the administrator's kubeconfig, for this server.
    pub(crate) fn write_admin(&self, server: &str) -> anyhow::Result<()> {
        let _writing = self.files.lock();
        let path = self.layout.admin_kubeconfig();
        self.authorities().write_admin(&path, server)
    }

    /// Changes with each step of a rotation.
    pub(crate) fn trust(&self) -> watch::Receiver<Arc<Trust>> {
        self.trust.subscribe()
    }

    /// How this member dials the others now.
    pub(crate) fn peer_tls(&self) -> anyhow::Result<fairlead_store::Tls> {
        self.issued.borrow().peer_tls()
    }

    /// How this member asks the leader while it is not the leader itself.
    pub(crate) fn front_proxy(&self) -> FrontProxy {
        FrontProxy {
            tls: self.front_proxy.subscribe(),
            api_address: |member| Some(SocketAddr::new(peer_ip(member)?, API_PORT)),
        }
    }

    /// The certificate for aggregated API servers.
    pub(crate) fn aggregator(&self) -> watch::Receiver<Arc<Leaf>> {
        self.aggregator.subscribe()
    }

    /// The certificates and authorities, for the doctor. It reads a file.
    pub(crate) fn certificates(&self) -> Vec<Certificate> {
        let issued = Arc::clone(&self.issued.borrow());
        let all = issued.validities(&self.layout).into_iter();
        all.map(|(name, valid)| Certificate::new(name, valid.begin, valid.end))
            .collect()
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let name = "fairlead_certificate_expiration_timestamp_seconds";
        let mut family = page.family(name, Type::Gauge, "When a certificate expires.");
        let issued = Arc::clone(&self.issued.borrow());
        for (certificate, Validity { end, .. }) in issued.validities(&self.layout) {
            let since_1970 = end.duration_since(SystemTime::UNIX_EPOCH);
            let labels = [("certificate", certificate)];
            family.sample(&labels, since_1970.unwrap_or_default().as_secs());
        }
    }

    /// Looks at the certificates whenever they may have to change, and writes them to the disk.
    pub(crate) async fn keep(self: Arc<Self>, store: Store) -> Infallible {
        let service = Key::object(
            "",
            "services",
            Some(api_address::NAMESPACE),
            api_address::NAME,
        );
        let mut last_complaint = None;
        loop {
            let seen = store.snapshot().revision();
            let looked = self.look(&store).await;
            let complaint = looked.err().map(|error| format!("{error:#}"));
            // Each is told once, not six times a minute.
            if let Some(new) = complaint.as_ref().filter(|_| complaint != last_complaint) {
                tracing::warn!("{new}");
            }
            last_complaint = complaint;
            // A watch fails if the member has installed a snapshot meanwhile. The timer then takes its place.
            let change = |key: &str| {
                let watch = store.watch(key, seen);
                async move { watch.ok()?.next().await.ok() }
            };
            tokio::select! {
                () = sleep(LOOK_PERIOD) => {}
                Some(_) = change(Trust::KEY) => {}
                Some(_) = change(service.as_str()) => {}
            }
        }
    }

    async fn look(self: &Arc<Self>, store: &Store) -> anyhow::Result<()> {
        let (this, in_use) = (Arc::clone(self), store.clone());
        let refreshed = spawn_blocking(move || this.refresh(&in_use)).await?;
        refreshed.context("cannot renew this member's certificates")?;
        let authorities = self.authorities();
        let member = MemberId(self.config.member.id);
        if let Err(error) = rotation::acknowledge(store, member, &authorities.trust).await {
            tracing::debug!(%error, "the step of the rotation is not acknowledged yet");
        }
        let validity = Validity::of_pem(authorities.cluster.certificate_pem());
        anyhow::ensure!(
            validity.is_none_or(|validity| validity.end > SystemTime::now() + AUTHORITY_NOTICE),
            "the cluster's authority expires within a year: run `fairlead-control rotate authority start`"
        );
        Ok(())
    }

    fn refresh(&self, store: &Store) -> anyhow::Result<()> {
        // A handshake accepts a certificate throughout its last second, so a client that was cut earlier could return.
        let last_second = SystemTime::now() - Duration::from_secs(1);
        for gate in [&self.api_gate, &self.peer_gate] {
            gate.cut(|holder| holder.certificate.validity.end < last_second);
        }
        let mut issued = Arc::clone(&self.issued.borrow());
        let mut authorities = Arc::clone(&issued.authorities);
        // While the store replays its log, it is behind the files.
        let stored = Trust::stored(&store.snapshot())?;
        if let Some(next) = stored.filter(|stored| stored.step > authorities.trust.step) {
            tracing::info!(phase = ?next.phase, "following a rotation of the authorities");
            authorities = Arc::new(Authorities::of(next)?);
        }
        let addresses = api_address::stored(&store.snapshot());
        if let Some(renewed) = issued.renewed(authorities, &self.config, &addresses)? {
            issued = Arc::new(renewed);
            self.put_in_force(&issued, store)?;
        }
        let _writing = self.files.lock();
        issued.save(&self.layout)
    }

    fn put_in_force(&self, issued: &Arc<Issued>, store: &Store) -> anyhow::Result<()> {
        let trust = &issued.authorities.trust;
        self.api_gate
            .replace(&issued.api, &trust.cluster.trusted_pem())?;
        self.peer_gate
            .replace(&issued.peer, &trust.peers.trusted_pem())?;
        self.front_proxy.send_replace(issued.front_proxy_tls()?);
        self.aggregator
            .send_replace(Arc::new(issued.aggregator.clone()));
        let old = self.issued.send_replace(Arc::clone(issued));
        let is_rotated = old.authorities.trust.step != trust.step;
        if is_rotated || old.peer != issued.peer {
            store.replace_tls(issued.peer_tls()?);
        }
        if is_rotated {
            self.trust.send_replace(Arc::clone(trust));
        }
        Ok(())
    }
}
