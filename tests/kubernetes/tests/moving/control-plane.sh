# Starts Kubernetes' control plane on the loopback, without a kubelet, and writes old.kubeconfig.
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -addext subjectAltName=IP:127.0.0.1 \
    -keyout key.pem -out certificate.pem 2>/dev/null
echo 'admin,kubernetes-admin,,system:masters' >tokens.csv
cat >old.kubeconfig <<END
{apiVersion: v1, kind: Config, current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}],
 clusters: [{name: a, cluster: {server: "https://127.0.0.1:6443", certificate-authority: certificate.pem}}],
 users: [{name: a, user: {token: admin}}]}
END
etcd --data-dir etcd --unsafe-no-fsync >etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 192.0.2.21 \
    --tls-cert-file certificate.pem --tls-private-key-file key.pem --token-auth-file tokens.csv \
    --service-account-issuer https://kubernetes.default.svc.cluster.local --service-account-key-file key.pem \
    --service-account-signing-key-file key.pem --service-cluster-ip-range 10.43.0.0/16 \
    --authorization-mode RBAC >apiserver.log 2>&1 &
curl --silent --fail --retry 300 --retry-delay 1 --retry-all-errors --cacert certificate.pem https://127.0.0.1:6443/readyz
kube-controller-manager --kubeconfig old.kubeconfig --leader-elect=false --secure-port 0 --root-ca-file certificate.pem \
    --service-account-private-key-file key.pem --use-service-account-credentials --kube-api-qps 200 >controllers.log 2>&1 &
