//! The handler that DRBD calls before it writes without its peer, and the agent's responses.
//!
//! The handler is a shell script, and each call is a file. A call therefore outlasts restarts and upgrades of the agent.
//! To refuse it, the agent removes the file. To grant it, the agent renames the file.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use fairlead_files::{remove_file_if_any, remove_tree_if_any};

/// The kernel has one handler. Its calls must not outlast a boot, nor fail on a full disk.
const FOLDER: &str = "/run/fairlead-fence";
const GRANTED: &str = "granted";

/// The folder of the waiting calls. Each is named `RESOURCE.UUID`.
#[derive(Clone)]
pub(super) struct Calls(PathBuf);

impl Calls {
    pub(super) fn of_machine() -> Self {
        Self(FOLDER.into())
    }

    /// With the exit code 5, the kernel goes on only if its own copy is up to date. With 1, it stays frozen.
    pub(super) fn script(&self) -> String {
        let folder = self.0.display();
        format!(
            r#"#!/bin/sh
# DRBD calls this file, which fairlead-agent has written.
[ "$1" = fence-peer ] || exit 0
exec </dev/null >/dev/null 2>&1
read -r id </proc/sys/kernel/random/uuid || exit 1
call="{folder}/$2.$id"
true >"$call" || exit 1
while [ -e "$call" ]; do sleep 0.1; done
rm "$call.{GRANTED}" && exit 5
exit 1
"#
        )
    }

    pub(super) fn open(&self) -> io::Result<()> {
        let mut folder = fs::DirBuilder::new();
        folder.recursive(true).mode(0o700).create(&self.0)
    }

    /// Refuses all calls, also later ones.
    pub(super) fn close(&self) -> io::Result<()> {
        remove_tree_if_any(&self.0)
    }

    /// Those of all resources.
    pub(super) fn all(&self) -> BTreeSet<String> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| !name.ends_with(GRANTED)).collect()
    }

    pub(super) fn of(&self, resource: &str) -> BTreeSet<String> {
        let mut calls = self.all();
        calls.retain(|call| call.rsplit_once('.').map(|(own, _)| own) == Some(resource));
        calls
    }

    pub(super) fn respond(&self, calls: &BTreeSet<String>, may_go_on: bool) -> Result<(), String> {
        for call in calls {
            let path = self.0.join(call);
            let answered = if may_go_on {
                fs::rename(&path, self.0.join(format!("{call}.{GRANTED}")))
            } else {
                remove_file_if_any(&path)
            };
            answered.map_err(|error| format!("cannot answer {}: {error}", path.display()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use testbed::Deadline;

    use super::*;

    fn call(calls: &Calls, event: &str, resource: &str) -> Child {
        let arguments = ["-c", &calls.script(), "handler", event, resource];
        Command::new("sh").args(arguments).spawn().unwrap()
    }

    fn code(mut handler: Child) -> Option<i32> {
        handler.wait().unwrap().code()
    }

    #[test]
    fn each_call_waits_for_its_own_response() {
        let dir = tempfile::tempdir().unwrap();
        let calls = Calls(dir.path().join("fence"));
        assert_eq!(code(call(&calls, "fence-peer", "a")), Some(1));
        calls.open().unwrap();
        assert_eq!(code(call(&calls, "before-resync-target", "a")), Some(0));

        let begin = |resource: &str| {
            let before = calls.of(resource);
            let handler = call(&calls, "fence-peer", resource);
            let waited = Deadline::seconds(10).until("the call", || calls.of(resource) != before);
            waited.unwrap();
            (handler, &calls.of(resource) - &before)
        };
        let (first, granted) = begin("a");
        let (second, refused) = begin("a");
        let (other, _) = begin("a.b");
        calls.respond(&granted, true).unwrap();
        assert_eq!(calls.of("a"), refused);
        assert_eq!(code(first), Some(5));
        calls.respond(&refused, false).unwrap();
        assert_eq!(code(second), Some(1));
        assert_eq!(calls.all().len(), 1);
        calls.close().unwrap();
        assert_eq!(code(other), Some(1));
    }
}
