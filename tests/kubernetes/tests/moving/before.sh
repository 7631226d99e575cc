# Fills the old cluster. $CASES is the folder of this file.
export KUBECONFIG=old.kubeconfig
await() { kubectl -n shop wait --timeout 3m "$@"; }
kubectl create namespace shop --save-config
await serviceaccount/default --for create
sed "s|\$PWD|$PWD|" "$CASES/old.yaml" | kubectl apply -f -
await customresourcedefinitions --all --for condition=Established
helm -n shop install web "$CASES/chart"

uid=$(echo '{"apiVersion": "example.com/v1", "kind": "Database", "metadata": {"name": "orders"}, "spec": {"size": 3}}' |
    kubectl -n shop create -f - -o 'jsonpath={.metadata.uid}')
kubectl create -f - <<END
apiVersion: v1
kind: Secret
metadata:
  name: generated
  namespace: shop
  ownerReferences: [{apiVersion: example.com/v1, kind: Database, name: orders, uid: $uid, controller: true}]
stringData: {password: precious}
---
{apiVersion: metallb.io/v1, kind: IPAddressPool, metadata: {name: pool, namespace: metallb-system}}
---
# Its server does not exist, so it refuses every new Database.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: databases}
webhooks:
- name: databases.example.com
  clientConfig: {service: {namespace: shop, name: operator}}
  rules: [{apiGroups: [example.com], apiVersions: [v1], resources: [databases], operations: [CREATE]}]
  admissionReviewVersions: [v1]
  sideEffects: None
END
announce() {
    kubectl -n "$1" patch service "$2" --subresource status -p "{\"status\": {\"loadBalancer\": {\"ingress\": [{\"ip\": \"$3\"}]}}}"
}
# Traefik would get this address, if it came first.
announce shop web 198.18.100.1
announce kube-system traefik 192.0.2.21

await pod/db-0 --for create
await pvc/data-db-0 pvc/shared --for 'jsonpath={.status.phase}=Bound'
await pvc/data-db-0 --for 'jsonpath={.metadata.ownerReferences[0].name}=db'
await secret/a-token --for 'jsonpath={.data.token}'
await job/migrated --for condition=Complete
unset KUBECONFIG

mkdir -m 777 storage
echo precious >storage/orders
chown 999 storage/orders
chmod 600 storage/orders
# The old node's directory is on this machine.
ssh() { test "$1 $2" = '-n root@node-1' && "${@:3}" </dev/null; }
