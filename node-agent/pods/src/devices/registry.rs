//! Takes the registrations of device plugins, and follows their devices.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_api::kinds::is_extended;
use fairlead_files::{Survives, write_atomically};
use fairlead_proto_device_plugin::device_plugin_client::DevicePluginClient;
use fairlead_proto_device_plugin::registration_server::{Registration, RegistrationServer};
use fairlead_proto_device_plugin::{Device, DevicePluginOptions, Empty, RegisterRequest};
use fairlead_runtime::Config;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::{self, AbortHandle};
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};

use super::choice::HEALTHY;
use crate::{Availability, root_socket};

const VERSION: &str = "v1beta1";
const SOCKET: &str = "kubelet.sock";
/// In the data directory: the resources that have ever had a plugin, one a line. A pod that asks for one of them
/// waits for the plugin, and does not start without its devices.
const KNOWN_FILE: &str = "device-resources";
const CALL_MAX: Duration = Duration::from_secs(30);
/// Plugins that share a card list a device for each MiB of its memory. Eight cards of 80 GiB then need about 43 MB.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// A plugin that is connected.
#[derive(Clone)]
pub(super) struct Plugin {
    pub(super) resource: String,
    pub(super) options: DevicePluginOptions,
    pub(super) devices: Arc<[Device]>,
    channel: Channel,
}

pub(super) struct Registry {
    dir: PathBuf,
    known_file: PathBuf,
    /// By resource.
    slots: Mutex<BTreeMap<String, Slot>>,
    availability: watch::Sender<Availability>,
}

/// The instances of a resource's plugin, the oldest first. Several run while a DaemonSet is updated with a surge.
#[derive(Default)]
struct Slot(Vec<Instance>);

struct Instance {
    /// The name of its socket.
    endpoint: String,
    /// `None` until it has listed its devices.
    plugin: Option<Plugin>,
    follower: AbortHandle,
}

impl Slot {
    /// The newest instance that has listed its devices.
    fn plugin(&self) -> Option<&Plugin> {
        self.0.iter().rev().find_map(|it| it.plugin.as_ref())
    }
}

impl Plugin {
    pub(super) fn client(&self) -> DevicePluginClient<Channel> {
        DevicePluginClient::new(self.channel.clone()).max_decoding_message_size(REPLY_BYTES_MAX)
    }

    /// Awaits a call, and names it in its failure.
    pub(super) async fn call<T>(
        &self,
        method: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, String> {
        let response = tokio::time::timeout(CALL_MAX, call).await;
        let response =
            response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")));
        let failure = |status: Status| {
            format!(
                "{method} of the device plugin for {}: {}",
                self.resource,
                status.message()
            )
        };
        response.map(Response::into_inner).map_err(failure)
    }
}

impl Registry {
    /// Removes all sockets, which tells the plugins to register again.
    pub(super) fn open(
        config: &Config,
        availability: watch::Sender<Availability>,
    ) -> io::Result<(Arc<Self>, UnixListener)> {
        let dir = config.device_plugins_dir();
        fs::create_dir_all(&dir)?;
        for entry in fs::read_dir(&dir)?.flatten() {
            if entry.file_type()?.is_socket() {
                fs::remove_file(entry.path())?;
            }
        }
        // By way of the directory's descriptor, because the path of a socket has at most 107 bytes.
        let opened = fs::File::open(&dir)?;
        let short = format!(
            "/proc/self/fd/{}/{SOCKET}",
            std::os::fd::AsRawFd::as_raw_fd(&opened)
        );
        let listener = UnixListener::from_std(fairlead_config::bind_private(short.as_ref())?)?;
        let known_file = config.data_dir.join(KNOWN_FILE);
        let known = fs::read_to_string(&known_file).unwrap_or_default();
        let registry = Self {
            dir,
            known_file,
            slots: Mutex::default(),
            availability,
        };
        for resource in known.lines() {
            registry.change(resource, |_| {});
        }
        Ok((Arc::new(registry), listener))
    }

    pub(super) async fn serve(self: Arc<Self>, listener: UnixListener) {
        let served = Server::builder().serve_with_incoming(
            RegistrationServer::new(Registrar(self)),
            root_socket::incoming(listener),
        );
        if let Err(error) = served.await {
            tracing::error!(%error, "device plugins cannot register any more");
        }
    }

    /// `None` if the resource has never had a plugin: an operator may advertise it by hand.
    pub(super) fn plugin(&self, resource: &str) -> Option<Result<Plugin, String>> {
        let plugin = self.slots().get(resource)?.plugin().cloned();
        Some(
            plugin.ok_or_else(|| {
                format!("the device plugin for {resource} is not running on this node")
            }),
        )
    }

    pub(super) fn devices(&self) -> BTreeMap<String, Arc<[Device]>> {
        let slots = self.slots();
        let plugins = slots.values().filter_map(Slot::plugin);
        plugins
            .map(|it| (it.resource.clone(), Arc::clone(&it.devices)))
            .collect()
    }

    /// Changes the instances of a resource's plugin, and publishes what the node then offers.
    fn change(&self, resource: &str, change: impl FnOnce(&mut Vec<Instance>)) {
        let mut slots = self.slots();
        let slot = slots.entry(resource.to_owned()).or_default();
        change(&mut slot.0);
        let devices = slot
            .plugin()
            .into_iter()
            .flat_map(|plugin| plugin.devices.iter());
        let counts = (
            devices.clone().count(),
            devices.filter(|device| device.health == HEALTHY).count(),
        );
        self.availability.send_if_modified(|availability| {
            availability.devices.insert(resource.to_owned(), counts) != Some(counts)
        });
    }

    async fn follow(&self, mut plugin: Plugin) -> Result<(), String> {
        plugin.options = plugin
            .call(
                "GetDevicePluginOptions",
                plugin.client().get_device_plugin_options(Empty {}),
            )
            .await?;
        let mut lists = plugin
            .client()
            .list_and_watch(Empty {})
            .await
            .map_err(|status| status.to_string())?
            .into_inner();
        while let Some(list) = lists.message().await.map_err(|status| status.to_string())? {
            plugin.devices = list.devices.into();
            self.change(&plugin.resource, |all| {
                if let Some(own) = all.iter_mut().find(|it| it.follower.id() == task::id()) {
                    own.plugin = Some(plugin.clone());
                }
            });
        }
        Ok(())
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<String, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Registrar(Arc<Registry>);

#[tonic::async_trait]
impl Registration for Registrar {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let RegisterRequest {
            version,
            endpoint,
            resource_name: resource,
        } = request.into_inner();
        if version != VERSION {
            return Err(Status::invalid_argument(format!(
                "version {version:?} is not supported, only {VERSION}"
            )));
        }
        if !is_extended(&resource) || resource.contains('\n') {
            return Err(Status::invalid_argument(format!(
                "the ResourceName {resource:?} is invalid"
            )));
        }
        let address =
            Endpoint::from_shared(format!("unix://{}", self.0.dir.join(&endpoint).display()));
        let address = address.ok().filter(|_| !endpoint.contains('/'));
        let address = address.ok_or_else(|| {
            Status::invalid_argument(format!("the endpoint {endpoint:?} is no file name"))
        })?;
        let plugin = Plugin {
            resource: resource.clone(),
            options: DevicePluginOptions::default(),
            devices: Arc::default(),
            channel: address.connect_lazy(),
        };
        let (registry, mut slots) = (Arc::clone(&self.0), self.0.slots());
        let follower = tokio::spawn(async move {
            let resource = plugin.resource.clone();
            let why = registry.follow(plugin).await.err();
            tracing::warn!(resource, why, "a device plugin has ended or failed");
            registry.change(&resource, |all| {
                all.retain(|it| it.follower.id() != task::id());
            });
        });
        let instances = &mut slots.entry(resource).or_default().0;
        let earlier = instances.iter().position(|it| it.endpoint == endpoint);
        let earlier = earlier.map(|index| instances.remove(index));
        if let Some(earlier) = &earlier {
            earlier.follower.abort();
        }
        instances.push(Instance {
            endpoint,
            plugin: earlier.and_then(|earlier| earlier.plugin),
            follower: follower.abort_handle(),
        });
        let known = Vec::from_iter(slots.keys().map(String::as_str)).join("\n");
        write_atomically(&self.0.known_file, known.as_bytes(), Survives::ProcessCrash)?;
        Ok(Response::new(Empty {}))
    }
}
