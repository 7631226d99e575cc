//! Learns from the kernel which folders have changed.

use std::{
    collections::{HashMap, HashSet},
    future::pending,
    os::fd::AsFd as _,
    path::Path,
};

use nix::sys::inotify::{AddWatchFlags as Flags, InitFlags, Inotify, WatchDescriptor};
use tokio::net::unix::pipe;

/// Enough for the kernel's whole queue. Writers must not keep the pipeline here.
const READS_MAX: usize = 256;

pub(crate) type Watch = WatchDescriptor;

/// The work that a change calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    Nothing,
    /// A file was written.
    Measure,
    /// Files came, went or moved.
    Scan,
}

#[derive(Default)]
pub(crate) struct Watches {
    inotify: Option<Inotify>,
    added: HashSet<Watch>,
}

#[derive(Default)]
pub(crate) struct Changes {
    by_folder: HashMap<Watch, Need>,
    has_overflowed: bool,
}

impl Watches {
    /// None if one of the kernel's limits is reached. The folder must then be polled.
    pub(crate) fn add(&mut self, folder: &Path) -> Option<Watch> {
        if self.inotify.is_none() {
            self.inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).ok();
        }
        let of_files = Flags::IN_MODIFY | Flags::IN_CREATE | Flags::IN_DELETE | Flags::IN_MOVE;
        let events = of_files | Flags::IN_DELETE_SELF | Flags::IN_MOVE_SELF;
        let watch = self.inotify.as_ref()?.add_watch(folder, events).ok()?;
        self.added.insert(watch);
        Some(watch)
    }

    /// Removes all others. Sources may share a watch.
    pub(crate) fn retain(&mut self, used: HashSet<Watch>) {
        if let Some(inotify) = &self.inotify {
            for unused in self.added.difference(&used) {
                let _gone_with_its_folder = inotify.rm_watch(*unused);
            }
        }
        self.added = used;
    }

    /// The changes since the last call.
    pub(crate) fn changes(&self) -> Changes {
        let mut changes = Changes::default();
        let reads = (0..READS_MAX).map_while(|_| self.inotify.as_ref()?.read_events().ok());
        for event in reads.flatten() {
            changes.has_overflowed |= event.mask.contains(Flags::IN_Q_OVERFLOW);
            let need = changes.by_folder.entry(event.wd).or_insert(Need::Measure);
            if event.mask != Flags::IN_MODIFY {
                *need = Need::Scan;
            }
        }
        changes
    }

    /// Waits until there are changes. The runtime knows the descriptor only meanwhile, or each write to a log would
    /// wake it.
    pub(crate) async fn changed(&self) {
        let Some(inotify) = &self.inotify else {
            return pending().await;
        };
        // After an error the caller looks for changes, pauses, and comes back.
        let copy = inotify.as_fd().try_clone_to_owned();
        if let Ok(events) = copy.and_then(pipe::Receiver::from_owned_fd_unchecked) {
            let _ready = events.readable().await;
        }
    }
}

impl Changes {
    pub(crate) fn need(&self, watches: &[Watch]) -> Need {
        if self.has_overflowed {
            return Need::Scan;
        }
        let needs = watches.iter().filter_map(|watch| self.by_folder.get(watch));
        needs.copied().max().unwrap_or(Need::Nothing)
    }
}
