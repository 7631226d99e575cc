//! Attaches one program to each hook through a pinned link, and replaces programs in place.
//!
//! On kernels without TCX, TC programs are attached as [`filters`], and the program is pinned
//! instead of a link. In both cases the pin directory lists every hook in use.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use aya::programs::ProgramInfo;
use nix::net::if_::if_nametoindex;

use super::filters::{self, Side};
use crate::kernel::sys::{self, Target};

/// An operation on a hook failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No such interface.
    #[error("find interface {name}")]
    Interface {
        /// Its name.
        name: String,
        /// The kernel's error.
        #[source]
        source: nix::Error,
    },
    /// A link could not be made, replaced, pinned or removed.
    #[error("{operation} link {}", path.display())]
    Link {
        /// The failed operation.
        operation: &'static str,
        /// The link's pin.
        path: PathBuf,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// A hook has several copies of our program, or none, so packets would be processed twice or
    /// not at all.
    #[error("{count} programs named {program} at {hook} where exactly one of ours has to be")]
    NotOne {
        /// The program's name.
        program: &'static str,
        /// The name of the hook's pin.
        hook: String,
        /// The number of programs found.
        count: usize,
    },
}

impl Error {
    pub(crate) fn is_interface_gone(&self) -> bool {
        match self {
            Self::Interface { source, .. } => *source == nix::Error::ENODEV,
            Self::Link { source, .. } => source.raw_os_error() == Some(libc::ENODEV),
            Self::NotOne { .. } => false,
        }
    }

    /// The kernel's error, if a link operation failed.
    pub(crate) fn refusal(&self) -> Option<&io::Error> {
        match self {
            Self::Link { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// An attachment point for one of our programs.
#[derive(Clone, Copy, Debug)]
pub enum Hook<'a> {
    /// XDP on an uplink.
    Xdp {
        /// The uplink.
        ifindex: u32,
    },
    /// TC ingress on an uplink.
    Ingress {
        /// The uplink.
        ifindex: u32,
    },
    /// TC egress on an uplink.
    Egress {
        /// The uplink.
        ifindex: u32,
    },
    /// TC ingress on a [side interface](crate::host::sides).
    SideIn {
        /// The interface.
        ifindex: u32,
    },
    /// TC egress on a side interface.
    SideOut {
        /// The interface.
        ifindex: u32,
    },
    /// TC ingress on a pod's veth: packets from the pod.
    Pod {
        /// The host's end of its veth.
        ifindex: u32,
    },
    /// TC egress on a pod's veth: packets from the host's stack to the pod.
    ToPod {
        /// The host's end of its veth.
        ifindex: u32,
    },
    /// TC ingress on a WireGuard device.
    Decrypted {
        /// The device.
        ifindex: u32,
    },
    /// An operation on the sockets of a cgroup.
    Cgroup {
        /// Its directory.
        directory: BorrowedFd<'a>,
        /// The operation's `bpf_attach_type` (linux/bpf.h).
        attach_type: u32,
        /// The program's name, which names the link too.
        name: &'static str,
    },
}

/// How programs are attached to TC's hooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tc {
    /// By TCX links.
    Links,
    /// By filters, see [`filters`].
    Filters,
}

impl Tc {
    /// Chooses links if this kernel supports TCX, and filters otherwise.
    pub fn of_kernel() -> Self {
        /// The loopback's index in every network namespace.
        const LOOPBACK: u32 = 1;
        match sys::attached(Target::Interface(LOOPBACK), sys::TCX_INGRESS) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Self::Filters,
            Ok(_) | Err(_) => Self::Links,
        }
    }
}

/// The prefix of the pin names for [`Hook::Pod`].
const POD: &str = "pod-";

/// The same for [`Hook::Decrypted`].
const DECRYPTED: &str = "decrypted-";

/// The suffix of a directory that marks a hook as disabled.
const MARK: &str = "-off";

/// The prefix of a pin that holds a filter's program.
const FILTER: &str = "filter-";

impl Hook<'_> {
    /// The hooks of a side interface.
    pub(crate) fn of_side(ifindex: u32) -> [Self; 2] {
        [Self::SideIn { ifindex }, Self::SideOut { ifindex }]
    }

    /// The file name of the link's pin.
    fn file_name(&self) -> String {
        match self {
            Self::Xdp { ifindex } => format!("xdp-{ifindex}"),
            Self::Ingress { ifindex } => format!("ingress-{ifindex}"),
            Self::Egress { ifindex } => format!("egress-{ifindex}"),
            Self::SideIn { ifindex } => format!("side-in-{ifindex}"),
            Self::SideOut { ifindex } => format!("side-out-{ifindex}"),
            Self::Pod { ifindex } => format!("{POD}{ifindex}"),
            Self::ToPod { ifindex } => format!("to-pod-{ifindex}"),
            Self::Decrypted { ifindex } => format!("{DECRYPTED}{ifindex}"),
            Self::Cgroup { name, .. } => (*name).to_owned(),
        }
    }

    /// The name of the program that belongs here.
    pub fn program(&self) -> &'static str {
        match self {
            Self::Xdp { .. } => "xdp_ingress",
            Self::Ingress { .. } => "tc_uplink_in",
            Self::Egress { .. } => "tc_uplink_out",
            Self::SideIn { .. } => "tc_side_in",
            Self::SideOut { .. } => "tc_side_out",
            Self::Pod { .. } => "tc_from_pod",
            Self::ToPod { .. } => "tc_to_pod",
            Self::Decrypted { .. } => "tc_decrypted",
            Self::Cgroup { name, .. } => name,
        }
    }

    /// The interface and direction for attaching as a filter. `None` unless this is a TC hook.
    fn filter(&self) -> Option<(u32, Side)> {
        match *self {
            Self::Ingress { ifindex } | Self::Pod { ifindex } => Some((ifindex, Side::Ingress)),
            Self::Egress { ifindex } | Self::ToPod { ifindex } => Some((ifindex, Side::Egress)),
            Self::Decrypted { ifindex } | Self::SideIn { ifindex } => {
                Some((ifindex, Side::Ingress))
            }
            Self::SideOut { ifindex } => Some((ifindex, Side::Egress)),
            Self::Xdp { .. } | Self::Cgroup { .. } => None,
        }
    }

    /// Parses the name of an interface's pin, given without the [`FILTER`] prefix.
    fn of_pin(name: &str) -> Option<Self> {
        let (kind, ifindex) = name.rsplit_once('-')?;
        let ifindex = ifindex.parse().ok()?;
        match kind {
            "xdp" => Some(Self::Xdp { ifindex }),
            "ingress" => Some(Self::Ingress { ifindex }),
            "egress" => Some(Self::Egress { ifindex }),
            "side-in" => Some(Self::SideIn { ifindex }),
            "side-out" => Some(Self::SideOut { ifindex }),
            "pod" => Some(Self::Pod { ifindex }),
            "to-pod" => Some(Self::ToPod { ifindex }),
            "decrypted" => Some(Self::Decrypted { ifindex }),
            _ => None,
        }
    }

    fn target(&self) -> Target<'_> {
        match *self {
            Self::Xdp { ifindex }
            | Self::Ingress { ifindex }
            | Self::Egress { ifindex }
            | Self::SideIn { ifindex }
            | Self::SideOut { ifindex }
            | Self::Decrypted { ifindex }
            | Self::Pod { ifindex }
            | Self::ToPod { ifindex } => Target::Interface(ifindex),
            Self::Cgroup { directory, .. } => Target::Cgroup(directory),
        }
    }

    fn attach_type(&self) -> u32 {
        match *self {
            Self::Xdp { .. } => sys::XDP,
            Self::Ingress { .. } | Self::Pod { .. } => sys::TCX_INGRESS,
            Self::Egress { .. } | Self::ToPod { .. } | Self::SideOut { .. } => sys::TCX_EGRESS,
            Self::Decrypted { .. } | Self::SideIn { .. } => sys::TCX_INGRESS,
            Self::Cgroup { attach_type, .. } => attach_type,
        }
    }
}

/// The kernel's ids of a hook's link and program (`bpftool link`, `bpftool prog`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The link, which stays when its program is replaced. A filter has none.
    pub link: Option<u32>,
    /// The program.
    pub program: u32,
}

/// A node's pinned links and filters.
#[derive(Clone, Debug)]
pub struct Links {
    directory: PathBuf,
    tc: Tc,
}

impl Links {
    /// Manages the pins in `directory`. New TC attachments use the method `tc`.
    pub fn new(directory: PathBuf, tc: Tc) -> Self {
        Self { directory, tc }
    }

    fn link_path(&self, hook: &Hook<'_>) -> PathBuf {
        self.directory.join(hook.file_name())
    }

    fn filter_path(&self, hook: &Hook<'_>) -> PathBuf {
        self.directory.join(FILTER.to_owned() + &hook.file_name())
    }

    /// The tag of the program that is attached at a hook, if one of ours is.
    pub fn program_tag(&self, hook: &Hook<'_>) -> Result<Option<[u8; 8]>, Error> {
        let path = self.link_path(hook);
        let asked = of("ask for the program of", &path);
        let program = match sys::pinned(&path).map_err(of("open", &path))? {
            Some(link) => sys::link_info(link.as_fd()).map(|info| Some(info.program)),
            None => filtering(hook),
        };
        let tag = program.and_then(|program| {
            let opened = program.map(sys::program).transpose()?;
            opened
                .map(|program| sys::program_tag(program.as_fd()))
                .transpose()
        });
        tag.map_err(asked)
    }

    /// All attachments, by hook name.
    pub fn attachments(&self) -> Result<BTreeMap<String, Attachment>, Error> {
        let mut attachments = BTreeMap::new();
        // A pod's pins may disappear during the loop.
        for name in self.names()? {
            let path = self.directory.join(&name);
            if let Some(name) = name.strip_prefix(FILTER) {
                let hook = Hook::of_pin(name);
                let program = hook.map_or(Ok(None), |hook| filtering(&hook));
                if let Some(program) = program.map_err(of("ask about", &path))? {
                    let attachment = Attachment {
                        link: None,
                        program,
                    };
                    attachments.insert(name.to_owned(), attachment);
                }
            } else if !path.is_dir()
                && let Some(link) = sys::pinned(&path).map_err(of("open", &path))?
            {
                let info = sys::link_info(link.as_fd()).map_err(of("ask about", &path))?;
                let attachment = Attachment {
                    link: Some(info.id),
                    program: info.program,
                };
                attachments.insert(name, attachment);
            }
        }
        Ok(attachments)
    }

    /// The names of all pins.
    fn names(&self) -> Result<Vec<String>, Error> {
        let entries = fs::read_dir(&self.directory).map_err(of("list", &self.directory))?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let names: io::Result<_> = names.collect();
        names.map_err(of("list", &self.directory))
    }

    /// Like [`Self::put`], then checks that the hook runs exactly one program of ours.
    pub fn attach(&self, hook: &Hook<'_>, program: BorrowedFd<'_>) -> Result<(), Error> {
        self.put(hook, program)?;
        expect_one(hook)
    }

    /// Attaches `program` at `hook`, replacing any program of ours. An attachment made by the other
    /// TC method is removed only afterwards. Links run before filters and end the processing, so no
    /// packet passes through both.
    pub fn put(&self, hook: &Hook<'_>, program: BorrowedFd<'_>) -> Result<(), Error> {
        let path = self.link_path(hook);
        if self.tc == Tc::Filters && hook.filter().is_some() {
            self.put_filter(hook, program)?;
            return remove_link(&path);
        }
        if !replace(&path, program)? {
            let link = create(hook, program).map_err(of("create", &path))?;
            sys::pin(link.as_fd(), &path).map_err(of("pin", &path))?;
        }
        self.remove_filter(hook)
    }

    fn put_filter(&self, hook: &Hook<'_>, program: BorrowedFd<'_>) -> Result<(), Error> {
        let path = self.filter_path(hook);
        if let Some((ifindex, side)) = hook.filter() {
            // Pin first, so that a crash cannot leave a filter without a pin.
            remove(&path)?;
            sys::pin(program, &path).map_err(of("pin", &path))?;
            let put = filters::put(ifindex, side, program, hook.program());
            put.map_err(of("attach", &path))?;
        }
        Ok(())
    }

    fn remove_filter(&self, hook: &Hook<'_>) -> Result<(), Error> {
        let path = self.filter_path(hook);
        match hook.filter() {
            Some((ifindex, side)) if path.exists() => {
                filters::remove(ifindex, side).map_err(of("detach", &path))?;
                remove(&path)
            }
            _ => Ok(()),
        }
    }

    /// Moves all pins here from another directory of the same bpffs. Links keep their programs.
    pub fn adopt(&self, other: &Path) -> Result<(), Error> {
        if !other.exists() {
            return Ok(());
        }
        let other = Self::new(other.to_owned(), self.tc);
        for name in other.names()? {
            let path = other.directory.join(&name);
            fs::rename(&path, self.directory.join(&name)).map_err(of("move", &path))?;
        }
        Ok(())
    }

    /// Detaches the program at `hook`, if one is attached there.
    pub fn detach(&self, hook: &Hook<'_>) -> Result<(), Error> {
        remove_link(&self.link_path(hook))?;
        self.remove_filter(hook)
    }

    /// Detaches an uplink's programs from every interface but the `kept` ones.
    pub fn retain_uplinks(&self, kept: &BTreeSet<u32>) -> Result<(), Error> {
        for name in self.names()? {
            let hook = Hook::of_pin(name.strip_prefix(FILTER).unwrap_or(&name));
            if let Some(
                hook @ (Hook::Xdp { ifindex }
                | Hook::Ingress { ifindex }
                | Hook::Egress { ifindex }),
            ) = hook
                && !kept.contains(&ifindex)
            {
                self.detach(&hook)?;
            }
        }
        Ok(())
    }

    /// The interfaces that have a pin for a side's hook.
    pub fn sides(&self) -> Result<BTreeSet<u32>, Error> {
        let side = |name: &String| match Hook::of_pin(name.strip_prefix(FILTER).unwrap_or(name))? {
            Hook::SideIn { ifindex } | Hook::SideOut { ifindex } => Some(ifindex),
            _ => None,
        };
        Ok(self.names()?.iter().filter_map(side).collect())
    }

    /// Whether any agent has called [`Self::give_up_xdp`] for the interface since boot.
    pub fn has_given_up_xdp(&self, ifindex: u32) -> bool {
        self.mark_of(ifindex).exists()
    }

    /// Records, in the pin directory, that the interface must not run XDP.
    pub fn give_up_xdp(&self, ifindex: u32) -> Result<(), Error> {
        let path = self.mark_of(ifindex);
        fs::create_dir_all(&path).map_err(of("record the end of", &path))
    }

    fn mark_of(&self, ifindex: u32) -> PathBuf {
        self.directory
            .join(Hook::Xdp { ifindex }.file_name() + MARK)
    }

    /// Detaches every filter. Links need no such step: removing their pins detaches them.
    pub fn remove_filters(&self) -> Result<(), Error> {
        for name in self.names()? {
            let hook = name.strip_prefix(FILTER).and_then(Hook::of_pin);
            if let Some(hook) = hook {
                self.remove_filter(&hook)?;
            }
        }
        Ok(())
    }

    /// Replaces the program of every WireGuard device. Removes the pins of devices that are gone.
    pub fn replace_decrypted(&self, program: BorrowedFd<'_>) -> Result<(), Error> {
        for name in self.names()? {
            let number = name
                .strip_prefix(FILTER)
                .unwrap_or(&name)
                .strip_prefix(DECRYPTED);
            let Some(ifindex) = number.and_then(|number| number.parse().ok()) else {
                continue;
            };
            let hook = Hook::Decrypted { ifindex };
            match self.put(&hook, program) {
                Err(error) if error.is_interface_gone() => self.detach(&hook)?,
                done => done?,
            }
        }
        Ok(())
    }

    /// Replaces the programs for packets `from` and `to` every attached pod. Removes the pins of
    /// pods whose veth is gone.
    pub fn replace_pods(&self, (from, to): (BorrowedFd<'_>, BorrowedFd<'_>)) -> Result<(), Error> {
        for name in self.names()? {
            let name = name.strip_prefix(FILTER).unwrap_or(&name);
            let number = name.strip_prefix(POD);
            let Some(ifindex) = number.and_then(|number| number.parse().ok()) else {
                continue;
            };
            let (pod, to_pod) = (Hook::Pod { ifindex }, Hook::ToPod { ifindex });
            match self.put(&pod, from) {
                Err(error) if error.is_interface_gone() => {
                    self.detach(&pod)?;
                    self.detach(&to_pod)?;
                }
                done => {
                    done?;
                    self.put(&to_pod, to)?;
                }
            }
        }
        Ok(())
    }
}

/// Replaces the program of the link pinned at `path`. Returns false if there is no such link. If
/// the link's interface or cgroup is gone, removes the pin and also returns false.
fn replace(path: &Path, program: BorrowedFd<'_>) -> Result<bool, Error> {
    let Some(link) = sys::pinned(path).map_err(of("open", path))? else {
        return Ok(false);
    };
    match sys::link_update(link.as_fd(), program) {
        Ok(()) => Ok(true),
        Err(error) if error.raw_os_error() == Some(libc::ENOLINK) => {
            remove(path)?;
            Ok(false)
        }
        Err(source) => Err(of("replace the program of", path)(source)),
    }
}

fn create(hook: &Hook<'_>, program: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let link = |flags| sys::link_create(program, hook.target(), hook.attach_type(), flags);
    match hook {
        // Native mode only: generic XDP would get packets merged by GRO, and cannot detect them.
        Hook::Xdp { .. } => link(sys::XDP_DRIVER),
        // Other owners may attach to the same cgroup, and to cgroups below.
        Hook::Cgroup { .. }
        | Hook::Ingress { .. }
        | Hook::Egress { .. }
        | Hook::SideIn { .. }
        | Hook::SideOut { .. }
        | Hook::Decrypted { .. }
        | Hook::Pod { .. }
        | Hook::ToPod { .. } => link(0),
    }
}

/// Checks that the hook runs exactly one program with our program's name. A duplicate can only come
/// from another bpffs or an older layout, and would process every packet twice.
pub(crate) fn expect_one(hook: &Hook<'_>) -> Result<(), Error> {
    // The kernel itself allows only one XDP program.
    if matches!(hook, Hook::Xdp { .. }) {
        return Ok(());
    }
    let ids = programs_at(hook).map_err(of("query the hook of", Path::new(&hook.file_name())))?;
    let name = kernel_name(hook.program());
    let count = program_names(&ids)
        .iter()
        .filter(|found| *found == name)
        .count();
    if count == 1 {
        return Ok(());
    }
    Err(Error::NotOne {
        program: hook.program(),
        hook: hook.file_name(),
        count,
    })
}

/// The id of the program in our filter at a hook, if any.
fn filtering(hook: &Hook<'_>) -> io::Result<Option<u32>> {
    match hook.filter() {
        Some((ifindex, side)) => filters::own_program(ifindex, side),
        None => Ok(None),
    }
}

/// The ids of all programs at a hook, both links and filters.
pub(crate) fn programs_at(hook: &Hook<'_>) -> io::Result<Vec<u32>> {
    let linked = sys::attached(hook.target(), hook.attach_type());
    let Some((ifindex, side)) = hook.filter() else {
        return linked;
    };
    let mut programs = match linked {
        // The kernel has no TCX.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Vec::new(),
        linked => linked?,
    };
    programs.extend(filters::programs(ifindex, side)?);
    Ok(programs)
}

/// Truncates a name to 15 bytes, as the kernel does.
fn kernel_name(name: &str) -> &str {
    name.get(..15).unwrap_or(name)
}

/// Detaches and unpins a link. Unpinning alone would detach it only when the kernel frees it.
fn remove_link(path: &Path) -> Result<(), Error> {
    if let Some(link) = sys::pinned(path).map_err(of("open", path))? {
        sys::link_detach(link.as_fd()).map_err(of("detach", path))?;
    }
    remove(path)
}

fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(of("remove", path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The index of an interface of this network namespace.
pub fn interface_index(name: &str) -> Result<u32, Error> {
    let source = |source| Error::Interface {
        name: name.to_owned(),
        source,
    };
    let c_name = CString::new(name).map_err(|_| source(nix::Error::EINVAL))?;
    if_nametoindex(c_name.as_c_str()).map_err(source)
}

fn of(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Link {
        operation,
        path: path.to_owned(),
        source,
    }
}

/// The names of the programs with these ids. Skips programs that are no longer loaded.
fn program_names(ids: &[u32]) -> Vec<String> {
    aya::programs::loaded_programs()
        .filter_map(Result::ok)
        .filter(|program: &ProgramInfo| ids.contains(&program.id()))
        .filter_map(|program| program.name_as_str().map(str::to_owned))
        .collect()
}
