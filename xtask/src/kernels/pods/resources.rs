//! Huge pages, swap and devices, as cgroup v2 limits them.

use anyhow::Result;
use serde_json::json;
use testbed::Progress;

use super::{Pods, at_data, pod};

pub(super) fn check(pods: &Pods<'_>, progress: &Progress) -> Result<()> {
    let mut paged = at_data();
    paged["resources"] = json!({"limits": {"hugepages-2Mi": "4Mi", "memory": "64Mi"}});
    let pages = json!({"volumes": [{"name": "v", "emptyDir": {"medium": "HugePages-2Mi"}}]});
    let take_pages =
        "fallocate -l 4194304 /data/a; cd /sys/fs/cgroup; cat hugetlb.2MB.current hugetlb.2MB.max
        fallocate -l 2097152 /data/b 2>/dev/null || echo refused";
    // dd fills a buffer that is larger than the limit.
    let overflow = "dd if=/dev/zero of=/dev/null bs=40M count=1 2>/dev/null";
    let memory = |request: &str| json!({"resources": {"requests": {"memory": request}, "limits": {"memory": "32Mi"}}});
    // The machine's disk, and /dev/zero.
    let open = "mknod /dev/disk b $(tr : ' ' < /sys/block/vda/dev); mknod /dev/own c 1 5
        head -c 1 /dev/own | wc -c; head -c 1 /dev/disk 2>&1 || true";
    pods.apply(&[
        pod("huge-pages", take_pages, paged, pages),
        pod("swapping", overflow, memory("30Mi"), json!({})),
        pod("not-swapping", overflow, memory("32Mi"), json!({})),
        pod("device", open, json!({}), json!({})),
    ])?;
    pods.wait("huge-pages swapping device", ".status.phase", "Succeeded")?;
    pods.expect_log("huge-pages", "4194304\n4194304\nrefused\n")?;
    pods.wait(
        "not-swapping",
        ".status.containerStatuses[0].state.terminated.reason",
        "OOMKilled",
    )?;
    pods.expect_log("device", "1\nhead: /dev/disk: Operation not permitted\n")?;
    progress.step("check: huge pages, swap and devices are limited");
    Ok(())
}
