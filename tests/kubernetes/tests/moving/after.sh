# Checks the new cluster after the guide's commands.
export KUBECONFIG=new.kubeconfig
await() { kubectl -n shop wait --timeout 3m "$@"; }
field() { kubectl -n shop get "$1" -o "jsonpath={$2}"; }
same() { $1 old >old.txt; $1 new >new.txt; test -s old.txt; diff old.txt new.txt; }

# Nothing that is built in came along, and everything else did.
everything new | jq -e 'all(.items[]; .metadata.labels.stays == null)'
kept() {
    everything "$1" | jq -r '.items[] | select(.metadata.namespace == "shop" and .metadata.labels.stays == null)
        | select(.kind | IN("Event", "Pod", "ReplicaSet", "ControllerRevision", "EndpointSlice") | not)
        | "\(.kind) \(.metadata.name)"' | sort
}
same kept
test "$(kubectl -n kube-system get serviceaccounts -o name)" = serviceaccount/default
kubectl -n kube-system get secret sealed-secrets-key
kubectl get validatingwebhookconfiguration databases

addresses() { $1 -n shop get services -o json | jq '.items[].spec | [.clusterIPs, .ports[]?.nodePort, .healthCheckNodePort]'; }
same addresses
test "$(field service/web '.status.loadBalancer.ingress[0].ip')" = 198.18.100.1
curl --silent --fail --max-time 5 --retry 60 --retry-delay 1 --retry-all-errors http://198.18.100.1/
kubectl -n kube-system wait service/traefik --for 'jsonpath={.status.loadBalancer.ingress[0].ip}'

await pod/db-0 --for condition=Ready
test "$(kubectl -n shop exec db-0 -- cat /data/orders)" = precious
kubectl -n shop exec db-0 -- touch /data/new
await pvc/shared --for 'jsonpath={.status.phase}=Bound'
test "$(field pvc/shared .spec.volumeName)" = shared
await job/pending --for condition=Complete
await pod/bare --for 'jsonpath={.status.phase}=Succeeded'

test "$(field secret/generated '.metadata.ownerReferences[*].uid')" = "$(field database/orders .metadata.uid)"
test "$(field pvc/data-db-0 '.metadata.ownerReferences[*].uid')" = "$(field statefulset/db .metadata.uid)"
test "$(field secret/generated .data.password | base64 -d)" = precious

field secret/a-token '.data.ca\.crt' | base64 -d >ca.pem
server=$(kubectl config view -o 'jsonpath={.clusters[0].cluster.server}')
curl --silent --fail --output /dev/null --cacert ca.pem --oauth2-bearer "$(field secret/a-token .data.token | base64 -d)" \
    "$server/api/v1/namespaces/shop/pods"

helm -n shop upgrade web "$CASES/chart" --set replicas=2 --wait
test "$(field deployment/web .spec.replicas)" = 2
helm -n shop rollback web 1
test "$(field deployment/web .spec.replicas)" = 1
