//! Loads, pins and attaches the programs and maps.
//!
//! Pins live in `maps/`, `programs/` and `links/` under `<bpffs>/v<schema version>/`. The loader
//! adopts any pinned maps, loads its own programs against them, and swaps the programs into the
//! pinned links. Every packet is therefore handled by either the old or the new program.
//! [`succession`] covers maps of another schema version, and [`growth`] those that become too small.

pub(crate) mod acceptor;
mod bpffs;
mod constants;
mod error;
mod footprint;
mod growth;
mod maps_only;
mod open_maps;
mod pins;
mod programs;
mod sides;
mod sizes;
mod source_ports;
mod succession;
mod tails;
mod uplinks;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_dataplane_common::maps;
use fairlead_plan::capacity::Capacities;
use tokio::sync::watch;

use self::error::files;
use self::growth::{Switch, flows};
use self::open_maps::open_sized;
use self::pins::pins_in;
use self::sizes::Sizes;
use self::succession::{Folder, Inherited, remove_directory};
use crate::hooks::links::{self, Attachment, Hook, Links, Tc};
use crate::hooks::xdp::Xdp;
use crate::kernel::sys;
use crate::maps::{EventMaps, Flows, HistoryMaps, Tables};
use crate::object;
pub use bpffs::mount;
pub(crate) use constants::Constants;
pub use error::Error;
pub(crate) use growth::Growth;
pub use open_maps::open_object;
pub(crate) use pins::pinned_capacity;
pub use programs::Programs;
pub(crate) use programs::load_program;
pub use sizes::default_capacities;
pub(crate) use source_ports::local_ports;

/// Where a node's programs are attached and everything is pinned.
#[derive(Clone, Debug)]
pub struct Location {
    /// The node's own directory on a bpffs. The loader mounts a bpffs if necessary.
    pub bpffs: PathBuf,
    /// Names of the uplinks that have Ethernet.
    pub uplinks: Vec<String>,
    /// The cgroup v2 directory whose sockets are translated.
    pub cgroup: PathBuf,
    /// How programs are attached to TC's hooks.
    pub tc: Tc,
    /// Whether uplinks may run XDP. Without XDP, TC does all the work.
    pub xdp: bool,
    /// The capacities of the maps that are not pinned yet.
    pub capacities: Capacities,
    /// The schema version: `maps::SCHEMA_VERSION`, except in tests that simulate an upgrade with
    /// unchanged layouts.
    pub version: u32,
}

impl Location {
    /// The directory of all pins of this version.
    pub fn pins(&self) -> PathBuf {
        self.folder().root()
    }

    /// The directory of the pinned maps.
    pub(crate) fn map_pins(&self) -> PathBuf {
        self.folder().maps()
    }

    fn folder(&self) -> Folder {
        Folder::new(&self.bpffs, self.version)
    }
}

/// Programs, maps and links of a node.
pub struct Loaded {
    /// The maps, by type.
    pub tables: Tables,
    location: Location,
    programs: Programs,
    links: Links,
    /// Each uplink's name and XDP status, by index.
    xdp: BTreeMap<u32, (String, Xdp)>,
    /// The side interfaces, once they are known.
    sides: Option<BTreeSet<u32>>,
    /// The folder of another schema version, while its programs are still attached.
    predecessor: Option<Folder>,
    sizes: Sizes,
    /// See [`Self::bytes`].
    bytes: watch::Sender<u64>,
    switch: Option<Switch>,
    /// The former flow table, while attached programs may still add to it.
    former: Option<Flows>,
    /// See [`Self::readers`].
    readers: Option<Arc<Tables>>,
}

impl Loaded {
    /// The directory of the pinned maps.
    pub(crate) fn map_pins(&self) -> PathBuf {
        self.location.map_pins()
    }

    /// Loads the programs, adopts the pins at `location`, and attaches each program to its hooks. If
    /// another version's programs are attached, they stay until [`Self::take_over`].
    pub fn open(location: &Location) -> Result<Self, Error> {
        let object = object::embedded()?;
        mount(&location.bpffs)?;
        let own = location.folder();
        let predecessor = if own.has_links()? {
            None
        } else {
            Folder::serving(&location.bpffs)?
        };
        if predecessor.is_some() {
            // Discard the pins of any earlier agent of this version that exited before taking over.
            own.remove()?;
        }
        remove_directory(&own.events())?;
        remove_directory(&own.history(!location.capacities.has_history))?;
        let history = own.history(location.capacities.has_history);
        for directory in [
            own.maps(),
            own.programs(),
            own.links(),
            own.events(),
            history,
        ] {
            create_directory(&directory)?;
        }
        let inherited = predecessor
            .as_ref()
            .map(|before| Inherited::share(object, before, &own, location.capacities))
            .transpose()?;
        let sizes = Sizes::pinned(&own.maps(), location.capacities)?;
        let cells = sizes.get(maps::FLOW_CELLS);
        let former = flows::open_former(&own, cells)?;
        let sizes = sizes.with_flows(cells, former.as_ref().map_or(0, Flows::capacity));
        let pins = pins_in(&own.maps(), maps::ALL)
            .chain(own.own_pins(&sizes))
            .chain(flows::former_pin(&own.former(), &sizes));
        let ebpf = open_sized(object, &sizes, pins)?;
        let bytes = footprint::of_object(&ebpf, possible_cpus()?)?;
        let (mut programs, mut tables) = Programs::of(ebpf)?;
        programs.load_all()?;
        let configured = Sizes::of(location.capacities);
        for map in [maps::FLOW_CELLS, maps::REPLIES] {
            let (capacity, configured) = (sizes.get(map), configured.get(map));
            let text = "a map keeps its capacity until the node reboots";
            let has_grown = map == maps::FLOW_CELLS && location.capacities.flows_max.is_some();
            // A map with capacity to spare needs nobody's attention.
            if capacity < configured {
                tracing::warn!(map, capacity, configured, "{text}");
            } else if capacity > configured && !has_grown {
                tracing::info!(map, capacity, configured, "{text}");
            }
        }
        if let Some(inherited) = inherited {
            inherited.copy_tables(&mut tables)?;
            inherited.report(location.version);
        }
        let mut loaded = Self {
            tables,
            location: location.clone(),
            programs,
            links: Links::new(own.links(), location.tc),
            xdp: BTreeMap::new(),
            sides: None,
            predecessor,
            sizes,
            bytes: watch::Sender::new(bytes),
            switch: None,
            former,
            readers: None,
        };
        if loaded.predecessor.is_none() {
            loaded.take_over()?;
        }
        Ok(loaded)
    }

    /// Subscribes to the memory that the maps take while they are empty.
    pub fn bytes(&self) -> watch::Receiver<u64> {
        self.bytes.subscribe()
    }

    /// The schema version of the attached programs, if it differs from this one.
    pub fn served_by(&self) -> Option<u32> {
        self.predecessor.as_ref().map(Folder::version)
    }

    /// Attaches this version's programs in place of any earlier ones, and removes other versions'
    /// pins. If another version is serving, the maps must already hold a full state.
    ///
    /// The link pins move here before their programs are replaced. After an interruption at any
    /// point, every version with links also has complete maps, so an agent of any version can
    /// continue.
    pub fn take_over(&mut self) -> Result<(), Error> {
        let own = self.location.folder();
        let others: Vec<Folder> = Folder::all(&self.location.bpffs)?
            .into_iter()
            .filter(|folder| *folder != own)
            .collect();
        for other in &others {
            programs::share_pins(&other.programs(), &own.programs())?;
            self.links.adopt(&other.links())?;
        }
        // An adopted `flows` may have come without its marks. The sweeps remove the marks that no entry needs.
        self.tables.flows.mark_all_spilled();
        let uplinks = self.location.uplinks.clone();
        self.attach(&uplinks, &uplinks)?;
        self.leave_former_uplinks()?;
        self.programs.pin(&own.programs())?;
        self.release_former()?;
        for other in &others {
            other.remove()?;
        }
        if let Some(before) = self.predecessor.take() {
            tracing::info!(
                from = before.version(),
                to = own.version(),
                "programs of another version of the maps replaced"
            );
        }
        Ok(())
    }

    /// Puts the programs at the hooks of `uplinks`, sides, pods and sockets. Tries XDP only on those in `with_xdp`.
    fn attach(&mut self, uplinks: &[String], with_xdp: &[String]) -> Result<(), Error> {
        tails::pin(&self.programs.ebpf, &self.location.folder().programs())?;
        // An interface that has become an uplink must first lose a side's filters.
        self.attach_sides()?;
        let programs = &self.programs;
        let cgroup =
            File::open(&self.location.cgroup).map_err(files("open", &self.location.cgroup))?;
        let mut hooks = Vec::new();
        for uplink in uplinks {
            let ifindex = links::interface_index(uplink)?;
            hooks.push(Hook::Ingress { ifindex });
            hooks.push(Hook::Egress { ifindex });
        }
        for (attach_type, name) in [
            (sys::CGROUP_INET4_CONNECT, "sock_connect4"),
            (sys::CGROUP_INET6_CONNECT, "sock_connect6"),
            (sys::CGROUP_UDP4_SENDMSG, "sock_sendmsg4"),
            (sys::CGROUP_UDP6_SENDMSG, "sock_sendmsg6"),
            (sys::CGROUP_UDP4_RECVMSG, "sock_recvmsg4"),
            (sys::CGROUP_UDP6_RECVMSG, "sock_recvmsg6"),
            (sys::CGROUP_INET4_GETPEERNAME, "sock_getpeername4"),
            (sys::CGROUP_INET6_GETPEERNAME, "sock_getpeername6"),
        ] {
            hooks.push(Hook::Cgroup {
                directory: cgroup.as_fd(),
                attach_type,
                name,
            });
        }
        // Pods come first. This step also removes the dead links of pods whose veth is gone.
        let both = (programs.fd("tc_from_pod")?, programs.fd("tc_to_pod")?);
        self.links.replace_pods(both)?;
        self.links.replace_decrypted(programs.fd("tc_decrypted")?)?;
        for hook in &hooks {
            self.links.put(hook, programs.fd(hook.program())?)?;
        }
        for uplink in with_xdp {
            self.attach_xdp(uplink)?;
        }
        // Checking is slower than replacing, so switch all hooks to the new version first.
        for hook in &hooks {
            links::expect_one(hook)?;
        }
        Ok(())
    }

    /// The links that are in use.
    fn links(&self) -> Links {
        match &self.predecessor {
            Some(before) => Links::new(before.links(), self.location.tc),
            None => self.links.clone(),
        }
    }

    /// Attaches the pod programs to the host's end of a pod's veth. Safe to repeat.
    pub fn attach_pod_veth(&self, ifindex: u32) -> Result<(), Error> {
        for hook in [Hook::Pod { ifindex }, Hook::ToPod { ifindex }] {
            let name = hook.program();
            let Some(before) = &self.predecessor else {
                self.links.attach(&hook, self.programs.fd(name)?)?;
                continue;
            };
            let path = before.programs().join(name);
            match sys::pinned(&path).map_err(files("open program", &path))? {
                Some(program) => self.links().attach(&hook, program.as_fd())?,
                // The serving version lacks this program; the takeover will attach it.
                None if matches!(hook, Hook::ToPod { .. }) => {}
                None => return Err(Error::Absent { name }),
            }
        }
        Ok(())
    }

    /// The program for the links that limit a pod's bandwidth. It uses no map, so any version may stay there.
    pub(crate) fn queue_program(&self) -> Result<OwnedFd, Error> {
        let name = "tc_from_queue";
        let copy = self.programs.fd(name)?.try_clone_to_owned();
        copy.map_err(files("duplicate the descriptor of", Path::new(name)))
    }

    /// Detaches the programs from a pod's veth. Succeeds if they or the veth are already gone.
    pub fn detach_pod_veth(&self, ifindex: u32) -> Result<(), Error> {
        let links = self.links();
        links.detach(&Hook::Pod { ifindex })?;
        Ok(links.detach(&Hook::ToPod { ifindex })?)
    }

    /// Attaches the program to a WireGuard device. Safe to repeat.
    pub(crate) fn attach_tunnel(&self, ifindex: u32) -> Result<(), Error> {
        let hook = Hook::Decrypted { ifindex };
        Ok(self.links.put(&hook, self.programs.fd(hook.program())?)?)
    }

    /// Detaches the program from a WireGuard device. Succeeds if either is already gone.
    pub(crate) fn detach_tunnel(&self, ifindex: u32) -> Result<(), Error> {
        Ok(self.links.detach(&Hook::Decrypted { ifindex })?)
    }

    /// All attachments, by hook name.
    pub fn attachments(&self) -> Result<BTreeMap<String, Attachment>, Error> {
        Ok(self.links().attachments()?)
    }

    /// The tags of an uplink's XDP program and TC ingress program.
    pub fn attached_tags(&self, ifindex: u32) -> Result<[Option<[u8; 8]>; 2], Error> {
        let links = self.links();
        Ok([
            links.program_tag(&Hook::Xdp { ifindex })?,
            links.program_tag(&Hook::Ingress { ifindex })?,
        ])
    }

    /// See [`Programs::take_observing`].
    pub(crate) fn take_observing(&mut self) -> Result<EventMaps, Error> {
        self.programs.take_observing()
    }

    /// The programs that this agent has loaded.
    pub(crate) fn programs(&mut self) -> &mut Programs {
        &mut self.programs
    }

    /// The maps for flow history, if it is on. The handles stay valid after a growth.
    pub(crate) fn history(&self) -> Result<Option<HistoryMaps>, Error> {
        let is_on = self.sizes.has_history();
        is_on.then(|| self.programs.history()).transpose()
    }

    /// The tag of the program that handles a pod's outgoing packets on the host's end of its veth.
    pub fn attached_to_pod(&self, ifindex: u32) -> Result<Option<[u8; 8]>, Error> {
        Ok(self.links().program_tag(&Hook::Pod { ifindex })?)
    }

    /// The programs, for test runs.
    pub fn programs_mut(&mut self) -> &mut Programs {
        &mut self.programs
    }

    /// Detaches every program of the node at `location` and removes every pin, of any schema version.
    pub fn remove(location: &Location) -> Result<(), Error> {
        for folder in Folder::all(&location.bpffs)? {
            if folder.has_links()? {
                Links::new(folder.links(), location.tc).remove_filters()?;
            }
        }
        // Removing the last pin of a link detaches it; maps and programs go with their last user.
        match fs::remove_dir_all(&location.bpffs) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            // The directory is this node's own bpffs mount. It is empty now, so unmount it.
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
                nix::mount::umount2(&location.bpffs, nix::mount::MntFlags::MNT_DETACH)
                    .map_err(io::Error::from)
                    .and_then(|()| fs::remove_dir(&location.bpffs))
                    .map_err(files("unmount", &location.bpffs))
            }
            Err(source) => Err(files("remove", &location.bpffs)(source)),
        }
    }
}

fn possible_cpus() -> Result<usize, Error> {
    let cpus =
        aya::util::nr_cpus().map_err(|(path, error)| files("read", Path::new(path))(error))?;
    Ok(cpus.get() as usize)
}

fn create_directory(path: &Path) -> Result<(), Error> {
    fs::create_dir_all(path).map_err(files("create", path))
}
