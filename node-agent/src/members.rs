//! The members that this node dials: those of its configuration, and those that a leader has named since.

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use fairlead_client::Line;
use serde::{Deserialize, Serialize};

/// The version of [`Kept`].
const VERSION: u32 = 1;

/// The file's content.
#[derive(Serialize, Deserialize)]
struct Kept {
    version: u32,
    endpoints: Vec<SocketAddr>,
}

/// The members, and a line to each.
pub(crate) struct Members {
    /// They always count: one may be the address of a balancer or a NAT, which no leader knows.
    configured: Vec<SocketAddr>,
    file: PathBuf,
    lines: Mutex<Vec<Arc<Line>>>,
}

impl Members {
    /// Begins with the configured members, and those that `file` holds.
    pub(crate) fn load(configured: &[SocketAddr], file: PathBuf) -> Self {
        let members = Self {
            configured: configured.to_vec(),
            file,
            lines: Mutex::default(),
        };
        members.adopt(&members.kept());
        members
    }

    pub(crate) fn lines(&self) -> Vec<Arc<Line>> {
        self.lock().clone()
    }

    /// Replaces the members that a leader named before, also on disk.
    pub(crate) fn learn(&self, endpoints: &[String]) {
        let endpoints: Vec<_> = endpoints.iter().filter_map(|it| it.parse().ok()).collect();
        self.adopt(&endpoints);
        if endpoints == self.kept() {
            return;
        }
        tracing::info!(?endpoints, "the members of the control plane have changed");
        let kept = Kept {
            version: VERSION,
            endpoints,
        };
        if let Err(error) = fairlead_config::save(&self.file, &kept) {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "a restarted agent will not know the present members");
        }
    }

    /// An unreadable file counts as empty. The next session replaces it.
    fn kept(&self) -> Vec<SocketAddr> {
        match fairlead_config::load(&self.file) {
            Ok(Some(Kept {
                version: VERSION,
                endpoints,
            })) => endpoints,
            Ok(_) | Err(_) => Vec::new(),
        }
    }

    /// A member that stays keeps its line, and so its spare connection.
    fn adopt(&self, named: &[SocketAddr]) {
        let mut lines = self.lock();
        let old = std::mem::take(&mut *lines);
        for member in self.configured.iter().chain(named).copied() {
            if lines.iter().all(|line| line.member != member) {
                let line = old.iter().find(|line| line.member == member).cloned();
                lines.push(line.unwrap_or_else(|| Arc::new(Line::new(member))));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Line>>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_members_outlive_a_restart_beside_the_configured() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("members.toml");
        let start = || Members::load(&["192.0.2.1:1".parse().unwrap()], file.clone());
        let ports = |members: &Members| {
            Vec::from_iter(members.lines().iter().map(|line| line.member.port()))
        };
        let members = start();
        assert_eq!(ports(&members), [1]);
        for (named, expected) in [(&[2, 1, 3][..], &[1, 2, 3][..]), (&[4, 3], &[1, 4, 3])] {
            members.learn(&Vec::from_iter(
                named.iter().map(|port| format!("192.0.2.1:{port}")),
            ));
            assert_eq!(ports(&members), expected);
            assert_eq!(ports(&start()), expected);
        }
        std::fs::write(&file, "damaged").unwrap();
        assert_eq!(ports(&start()), [1]);
    }
}
