//! A file system that never answers. The test's runtime has one thread, so any call that blocks stops all pods.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use fairlead_views::usage::{Page, PageRequest};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::json;

use crate::node::{on_node, pod};

/// A FUSE mount whose server reads no request. Dropping it fails the calls that wait.
struct Dead {
    path: PathBuf,
    _server: File,
}

impl Dead {
    fn mount(path: PathBuf) -> Self {
        let server = File::options()
            .read(true)
            .write(true)
            .open("/dev/fuse")
            .unwrap();
        let options = format!(
            "fd={},rootmode=40000,user_id=0,group_id=0",
            server.as_raw_fd()
        );
        fs::create_dir(&path).unwrap();
        mount(
            Some("dead"),
            &path,
            Some("fuse"),
            MsFlags::empty(),
            Some(&*options),
        )
        .unwrap();
        Self {
            path,
            _server: server,
        }
    }
}

impl Drop for Dead {
    fn drop(&mut self) {
        umount2(&self.path, MntFlags::MNT_DETACH).unwrap();
    }
}

#[test]
fn dead_file_system_holds_up_only_its_pods() {
    on_node(|mut node| async move {
        node.add_image();
        let dead = Dead::mount(node.config.data_dir.with_file_name("dead"));
        let user = |name: &str, kind: &str, sub_path: &str| {
            let mounts = json!([{"name": name, "mountPath": "/data", "subPath": sub_path}]);
            let volume = json!({"name": name, "hostPath": {"path": dead.path, "type": kind}});
            pod(
                name,
                json!({"containers": [{"name": "a", "volumeMounts": mounts}], "volumes": [volume]}),
            )
        };
        let (part, typed) = (user("part", "", "below"), user("typed", "Directory", ""));
        node.assign(&[&part, &typed]).await;
        node.wait_for_event(
            "Failed",
            "volume \"part\": its file system has not answered",
        )
        .await;
        node.wait_for_event(
            "FailedMount",
            "volume \"typed\": its file system has not answered",
        )
        .await;

        let other = pod("other", json!({"containers": [{"name": "a"}]}));
        node.assign(&[&typed, &other]).await;
        node.wait_until_ready(&other).await;
        node.wait_until_gone(&part).await;
        drop(dead);
        node.wait_until_ready(&typed).await;
    });
}

#[test]
fn dead_file_system_does_not_hold_up_the_machines_page() {
    on_node(|node| async move {
        let dead = Dead::mount(node.config.data_dir.with_file_name("dead"));
        let request = PageRequest {
            page: Page::Machine,
            namespace: None,
            pod: None,
        };
        let page = node.pods.as_ref().unwrap().page(&request).await;
        let path = dead.path.display();
        let labels = format!(r#"{{device="dead",fstype="fuse",mountpoint="{path}"}}"#);
        let error = format!("node_filesystem_device_error{labels} 1\n");
        assert!(page.contains(&error), "{page}");
        assert!(!page.contains(&format!("node_filesystem_size_bytes{labels}")));
        assert!(page.contains("node_filesystem_size_bytes{"), "{page}");
    });
}
