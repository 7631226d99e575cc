# Runs Kubernetes with containerd on one host, as the first process of new process and mount namespaces.
# $1 is the host's folder, $2 is `target/tools`, and $3 names the host's cgroup.
set -eu
test $$ = 1
host=$1
hierarchies=$(grep -E '^[^ ]+ [^ ]+ cgroup2? ' /proc/self/mounts)

# Kubelet must take the host's cgroup for the root of each hierarchy.
if [ $# = 3 ]; then
    echo "$hierarchies" | while read -r _ point kind _; do
        group=$point
        for name in $(echo "$3" | tr / ' '); do
            if [ "$point" = /sys/fs/cgroup ]; then
                sed 's/[^ ]*/+&/g' "$group/cgroup.controllers" >"$group/cgroup.subtree_control"
            fi
            mkdir -p "$group/$name"
            for file in cpuset.cpus cpuset.mems; do
                if [ "$kind" = cgroup ] && [ -e "$group/$file" ]; then cat "$group/$file" >"$group/$name/$file"; fi
            done
            group=$group/$name
        done
        echo 1 >"$group/cgroup.procs"
    done
    programs=$2/bin:$2/containerd-1.7/usr/bin:$2/containerd/usr/sbin
    exec env -i PATH="$programs:/usr/sbin:/usr/bin" unshare --cgroup --ipc --uts sh "$0" "$1" "$2"
fi
cd "$host"
mount --make-rprivate /
umount -l /sys
mount -t sysfs sysfs /sys
mount -o remount,bind,ro /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
echo "$hierarchies" | while read -r _ point kind options _; do
    own=$(echo "$options" | tr , '\n' | grep -Evx 'rw|ro|relatime|no[a-z]+|xattr|nsdelegate' | paste -sd ,)
    case $own in name=*) own=none,$own ;; esac
    mkdir -p "$point"
    mount -t "$kind" -o "${own:-rw}" "$kind" "$point"
    # In version 2, a group has processes or controllers for its children, not both.
    if [ "$point" = /sys/fs/cgroup ]; then mkdir "$point/daemons" && echo 1 >"$point/daemons/cgroup.procs"; fi
done

# Kubelet would change six sysctls of the whole machine. It finds the values that it wants in plain files, and can
# write only those of its own network.
mkdir proc sysctls
mount -t proc proc proc
mount --bind -o ro /proc/sys /proc/sys
mount --bind proc/sys/net /proc/sys/net
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=sysctls/$(basename "${setting%=*}")
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done

# Some of the programs' paths are fixed.
mkdir -p var/lib/kubelet var/log cni cdi
cp -r data/seccomp var/lib/kubelet/
mount --rbind var/lib /var/lib
mount --bind var/log /var/log
mount -t tmpfs tmpfs /run
if [ -e /etc/resolv.conf ]; then mount --bind ../resolv.conf /etc/resolv.conf; fi
mount --make-rshared /
hostname node-1

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -addext subjectAltName=IP:127.0.0.1 \
    -keyout key.pem -out certificate.pem 2>/dev/null
echo 'admin,kubernetes-admin,,system:masters' >tokens.csv
cat >kubeconfig <<END
{apiVersion: v1, kind: Config, current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}],
 clusters: [{name: a, cluster: {server: "https://127.0.0.1:6443", certificate-authority: certificate.pem}}],
 users: [{name: a, user: {token: admin}}]}
END
cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {"type": "host-local",
 "ranges": [[{"subnet": "10.244.0.0/22"}], [{"subnet": "2001:db8:a::/64"}]]}}]}
END
# CDI and the two settings for unprivileged users are the defaults of containerd 2.
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "127.0.0.1:5000/reporter:pause"
restrict_oom_score_adj = true
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
enable_cdi = true
cdi_spec_dirs = ["$host/cdi"]
cni = { conf_dir = "$host/cni", bin_dir = "$2/containerd/usr/lib/cni" }
END
# Fairlead follows a later release, and has what lies behind these gates.
gates=ContainerRestartRules=true,ContainerStopSignals=true,EnvFiles=true,HostnameOverride=true,ImageVolume=true
api_gates=$gates,$(echo DRADeviceBindingConditions DRADeviceTaints DRAExtendedResource \
    MaxUnavailableStatefulSet MutableCSINodeAllocatableCount RelaxedServiceNameValidation StrictIPCIDRValidation |
    sed 's/ /=true,/g')=true
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
protectKernelDefaults: true
makeIPTablesUtilChains: false
failSwapOn: false
oomScoreAdj: 0
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
resolvConf: $host/../resolv.conf
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
# With 0, the client falls back to 5 a second, and events arrive after their pods have gone.
eventRecordQPS: 1000
eventBurst: 1000
registryPullQPS: 0
serializeImagePulls: false
END

etcd --data-dir etcd --unsafe-no-fsync >etcd.log 2>&1 &
containerd --config containerd.toml >containerd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 198.18.0.101 --feature-gates $api_gates \
    --tls-cert-file certificate.pem --tls-private-key-file key.pem --token-auth-file tokens.csv \
    --service-account-issuer https://kubernetes.default.svc.cluster.local --service-account-key-file key.pem \
    --service-account-signing-key-file key.pem --service-cluster-ip-range 10.96.0.0/16,2001:db8:b::/112 \
    --authorization-mode RBAC --allow-privileged --kubelet-preferred-address-types InternalIP >apiserver.log 2>&1 &
curl --silent --fail --retry 150 --retry-delay 1 --retry-all-errors --cacert certificate.pem \
    https://127.0.0.1:6443/readyz
# `bench idle` brings archives, and runs no registry.
if [ -d images ]; then
    for archive in images/*.tar; do ctr --namespace k8s.io images import "$archive" >/dev/null; done
else
    ctr --namespace k8s.io images pull --plain-http --user user:secret 127.0.0.1:5000/reporter:pause >/dev/null
fi
common="--kubeconfig kubeconfig --feature-gates $gates"
kube-controller-manager $common --leader-elect=false --secure-port 0 --root-ca-file certificate.pem >controllers.log 2>&1 &
kube-scheduler $common --leader-elect=false --secure-port 0 >scheduler.log 2>&1 &
kubelet $common --config kubelet.yaml --node-ip 198.18.0.101,2001:db8::101 >kubelet.log 2>&1 &
readlink /proc/self/ns/* >namespaces.new
mv namespaces.new namespaces
wait
