//! The parts of the long suite, and their subjects.

use clap::ValueEnum;

/// A part of the long suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// Millions of random packets, and the traces of many kinds of packets.
    Packets,
    /// Many kills of an agent while pods start and end, nodes that join again, claimed devices, and the runtimes' tests with containerd 1.7.
    Kills,
    /// Rollouts under 100,000 requests, beside nftables, and datagrams while pods and agents change.
    Rollouts,
    /// 100,000 requests through an Ingress, while its routes, certificate, proxies and pods change.
    Ingress,
    /// The same requests through our proxy, nginx and Traefik.
    Peers,
    /// 100,000 requests through FRR and through BIRD, while nodes are upgraded, drained and added.
    Bgp,
    /// Every path between pods of four VPCs, networks and names that change, kept connections and sleeping Services through failures, and the example shop.
    Combinations,
    /// One table of paths in each layout of the network, and again after each disturbance.
    Layouts,
    /// Interrupted and reversed takeovers and growths of the maps, and the use of the maps that an upgrade adds.
    Takeovers,
    /// 10,000 Services in the maps, many lengths of packets, objects with extreme values, and more random histories.
    Sizes,
    /// The documented times after the death of a node, the leader or a standalone balancer.
    Failover,
    /// The same pods and objects on Fairlead and on Kubernetes, and the move from one to the other.
    Kubernetes,
    /// Backups of the control plane and of claims: uploads to S3 and SFTP, their failures, and a lost site.
    Backups,
    /// 5 million lines through a log pipeline to OpenSearch, while the log shipper, the agent and the receiver fail.
    Logs,
    /// One namespace drives shared things to their limits, while another goes on working.
    Tenants,
    /// A catalogue of troubles: each gets one finding of the doctor, whose remedy fixes it.
    Doctor,
    /// The example pipeline: from a git push through buildah and a registry to a rollout.
    Pipeline,
    /// Argo CD, Vault, JupyterHub and Prometheus, unchanged and in pods.
    Software,
    /// Every page of the console in Chromium.
    Console,
    /// The manual's site, with all its links and anchors.
    Manual,
    /// Kubernetes' clients: its library for Go, the oldest kubectl, helm, an operator and Python.
    ClientGo,
    /// The packages, the guide's first steps, and a machine's upgrades, on a bare Debian in a container.
    Packages,
    /// A release and its install script, on bare Debian 12 and 13 in containers.
    Release,
    /// The tutorials, on bare Debian machines in containers. The one on PostgreSQL is a step of `volumes`.
    Tutorials,
    /// The tests of the benchmarks' own code.
    Benchmarks,
    /// Whole nodes on Debian's kernels under qemu, with NFS, iSCSI, WireGuard and a loss of power.
    Kernels,
    /// Pools, snapshots and replicated volumes under qemu, with one fault of each kind.
    Volumes,
    /// Debian 12 under qemu with systemd: the packages, the guide, restarts, memory pressure and a reboot.
    Debian,
    /// Three machines with Debian 13 under qemu: the install script, Upgrades under load, and reboots in turn.
    Upgrades,
    /// An upgrade from the last release, under load.
    Skew,
    /// 500 faults in clusters of 3 and 5 members, while clients check every response.
    Chaos,
    /// Thirty minutes of objects and pods that come and go, with flat memory and disk.
    Churn,
    /// Emulated arm64 machines: the verifier, the packet tests, and a cluster of both architectures.
    Arm64,
}

impl Part {
    /// The name on the command line.
    pub(super) fn name(self) -> String {
        let value = self.to_possible_value().expect("no part is hidden");
        value.get_name().to_owned()
    }

    /// Whether the part runs as a whole, and not as tests of nextest.
    pub(super) fn is_one_program(self) -> bool {
        use Part::{Arm64, Chaos, Churn, Debian, Kernels, Manual, Skew, Upgrades, Volumes};
        matches!(
            self,
            Kernels | Volumes | Debian | Upgrades | Skew | Chaos | Churn | Arm64 | Manual
        )
    }

    /// The code that a part tests, and its own tests, as git's pathspecs. A `*` also matches `/`.
    pub(super) fn subject(self) -> &'static str {
        match self {
            Self::Packets => "dataplane-ebpf lib/dataplane-common tests/packets",
            Self::Kills => {
                "node-agent/pods node-agent/runtime node-agent/shim node-agent/volumes node-agent/src/run.rs \
             control/credentials lib/pki tests/cluster/tests/credentials.rs \
             tests/cluster/tests/devices.rs tests/cluster/tests/node.rs"
            }
            Self::Rollouts => {
                "control/controllers/src/endpoints* control/publisher dataplane-ebpf node-agent/plan \
             netctl/src/commands/upgrade.rs tests/cluster/tests/rollouts.rs tests/cluster/tests/datagrams* \
             tests/cluster/tests/serving.rs \
             node-agent/dataplane"
            }
            Self::Ingress => {
                "control/ingress control/publisher/src/proxies* lib/proto/proxy lib/routing lib/supervisor \
             node-agent/proxy proxy tests/cluster/src/bin/ingress-load tests/cluster/tests/ingress* \
             control/acme tests/cluster/tests/certificates*"
            }
            Self::Peers => "api/src/ingress* control/ingress lib/routing proxy tests/ingress",
            Self::Bgp => {
                "control/publisher/src/bgp* lib/proto/bgp lib/supervisor node-agent/bgp node-agent/src/bgp* \
             tests/cluster/tests/bgp.rs"
            }
            Self::Combinations => {
                "control/controllers/src/autoscaler* control/controllers/src/network* control/controllers/src/sleep* \
             control/publisher dataplane-ebpf deploy/examples/shop* node-agent/dataplane node-agent/plan \
             tests/cluster/tests/matrix.rs tests/cluster/tests/shop.rs tests/cluster/tests/sleep* \
             tests/cluster/tests/survival.rs node-agent/dns tests/cluster/tests/dns* tests/cluster/tests/vpc.rs \
             tests/cluster/tests/network_policy*"
            }
            Self::Layouts => {
                "control/publisher/src/announcements* dataplane-ebpf node-agent/dataplane node-agent/plan \
             tests/cluster/*layout* tests/testbed/src/cluster/network*"
            }
            Self::Takeovers => {
                "dataplane-ebpf/src/maps.rs dataplane-ebpf/src/tail.rs lib/dataplane-common node-agent/dataplane \
             tests/cluster/tests/upgrade*"
            }
            Self::Sizes => {
                "dataplane-ebpf node-agent/dataplane node-agent/plan \
             control/controllers control/publisher lib/copies"
            }
            Self::Failover => {
                "control/controllers/src/node_lifecycle* control/publisher/src/announcements* \
             control/publisher/src/liveness* control/src/api_address.rs control/store node-agent/vrrp \
             node-agent/*standalone* node-agent/tests tests/cluster/tests/api_address.rs \
             tests/cluster/tests/services* tests/cluster/tests/three_controls.rs control/upgrader \
             lib/upgrade tests/cluster/tests/upgrade_object.rs \
             control/tests/operations/restart.rs"
            }
            Self::Kubernetes => {
                "api deploy/moving docs/start/moving.md node-agent/pods node-agent/podspec node-agent/runtime node-agent/shim \
             node-agent/volumes tests/kubernetes"
            }
            Self::Backups => {
                "control/backup control/controllers/src/volume_backup* control/src/backup* netctl/src/commands/volumes* \
             node-agent/backups node-agent/pods/src/worker/mover* tests/cluster/tests/backups.rs \
             tests/cluster/tests/volume_backups* \
             control/tests/operations/data.rs"
            }
            Self::Logs => {
                "control/publisher/src/log_pipelines* follower lib/privileges lib/proto/follower node-agent/pods/src/logs* \
             node-agent/src/log_pipelines* tests/cluster/tests/log_*"
            }
            Self::Tenants => {
                "control/apiserver/src/budget.rs control/credentials/src/gate* control/ingress control/publisher control/trigger \
             lib/images lib/types/src/shares.rs node-agent/dns node-agent/plan/src/policies* node-agent/pods node-agent/runtime \
             node-agent/src/kubelet_port* tests/cluster/tests/noisy_neighbour* \
             netctl/src/commands/tenants* tests/cluster/tests/tenants.rs"
            }
            Self::Doctor => {
                "control/doctor control/ingress lib/views/src/vitals* netctl/src/commands/why* node-agent/flows \
             node-agent/src/vitals* tests/cluster/tests/doctor.rs tests/cluster/tests/troubles* \
             control/notifier"
            }
            Self::Pipeline => {
                "control/trigger deploy/examples/pipeline lib/images lib/oci tests/cluster/tests/pipeline* \
             tests/cluster/tests/triggers.rs"
            }
            Self::Software => {
                "api control/access control/apiserver control/controllers/src/sleep* control/controllers/src/storage* \
             docs/tasks/applications/deploy-with-argo-cd-or-flux.md tests/cluster/tests/software* xtask/src/setup/software.rs deploy/monitoring \
             tests/cluster/tests/monitoring* *metrics*.rs"
            }
            Self::Console => {
                "console control/apiserver/src/live* control/console control/live tests/cluster/tests/console.rs"
            }
            Self::Manual => "*.md docs xtask/src/manual* xtask/src/setup/mdbook.rs",
            Self::ClientGo => {
                "api/machinery control/apiserver tests/cluster/tests/client_go.rs tests/cluster/tests/clients/go \
             control/connect tests/cluster/tests/clients* tests/cluster/tests/kubectl.rs tests/cluster/tests/images.rs tests/cluster/tests/streams.rs"
            }
            Self::Packages => {
                "deploy/systemd docs/start/install.md docs/tasks/install docs/reference/cluster/installation.md \
             installer lib/upgrade tests/cluster/tests/packages* xtask/src/dist*"
            }
            Self::Release => {
                "deploy/systemd docs/start/install.md docs/tasks/install docs/reference/cluster/installation.md \
             tests/cluster/tests/release* xtask/src/dist* xtask/src/release*"
            }
            Self::Tutorials => {
                "control/acme deploy/systemd docs/start installer node-agent/*standalone* tests/cluster/tests/tutorials* \
             tests/kubernetes/tests/moving/control-plane.sh xtask/src/dist* xtask/src/release*"
            }
            Self::Benchmarks => "bench :!bench/*.md",
            Self::Kernels => {
                "dataplane-ebpf node-agent/dataplane node-agent/runtime node-agent/shim node-agent/volumes \
             xtask/src/kernels* :!xtask/src/kernels/upgrades* :!xtask/src/kernels/arm64*"
            }
            Self::Volumes => {
                "control/controllers/src/storage* installer/src/disk* node-agent/volumes xtask/src/kernels/volumes* \
             lib/copies docs/start/postgresql.md"
            }
            Self::Debian => {
                "deploy/systemd docs/start/install.md docs/tasks/install docs/reference/cluster/installation.md \
             installer node-agent/runtime node-agent/shim node-agent/src/shutdown.rs \
             xtask/src/dist* xtask/src/kernels/debian*"
            }
            Self::Upgrades => {
                "control/upgrader deploy/systemd installer lib/upgrade netctl/src/commands/cluster_upgrade.rs \
             node-agent/runtime/src/spec/*apparmor* xtask/src/dist* xtask/src/kernels/upgrades* xtask/src/release*"
            }
            Self::Skew => {
                "control/publisher control/store lib/dataplane-common lib/proto node-agent/dataplane/src/loader* \
             node-agent/shim tests/cluster/src/bin/skew-check xtask/src/skew.rs"
            }
            Self::Chaos => {
                "control/apiserver control/backup control/objects control/writer control/registry control/src control/store lib/proto/raft tests/chaos"
            }
            Self::Churn => "control node-agent tests/chaos",
            Self::Arm64 => {
                "Cargo.lock control dataplane-ebpf follower installer lib netctl node-agent proxy tests/packets \
             xtask/src/dist/architecture.rs xtask/src/kernels/arm64* xtask/src/setup/arm64.rs"
            }
        }
    }
}
