# Runs kube-proxy, Traefik, CoreDNS and rsyslog beside Kubernetes. They are plain processes, so they need no shims.
# $1 is the host's folder, $2 the folder of programs, $3 and $4 rsyslog and its modules, and $5:$6 the logs' receiver.
set -eu
cd "$1"
export NO_PROXY='*' KUBECONFIG="$1/kubeconfig"
cat >Corefile <<END
cluster.local:53 {
    bind 127.0.0.1
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG a
    }
    cache 30
}
END
mkdir -p rsyslog /var/log/pods
cat >rsyslog.conf <<END
global(workDirectory="$1/rsyslog")
module(load="imfile" mode="inotify")
input(type="imfile" file="/var/log/pods/*/*/*.log" tag="pod")
action(type="omfwd" target="$5" port="$6" protocol="tcp")
END

# The pods have no default route, so their clients need an address of the pods' network.
"$2/kube-proxy" --kubeconfig kubeconfig --proxy-mode nftables --masquerade-all --oom-score-adj 0 \
    --conntrack-max-per-core 0 >kube-proxy.log 2>&1 &
"$2/traefik" --global.checkNewVersion=false --global.sendAnonymousUsage=false --entryPoints.web.address=:80 \
    --providers.kubernetesIngress=true >traefik.log 2>&1 &
"$2/coredns" -conf Corefile >coredns.log 2>&1 &
"$3" -n -iNONE -f rsyslog.conf -M "$4" >rsyslog.log 2>&1 &
wait
