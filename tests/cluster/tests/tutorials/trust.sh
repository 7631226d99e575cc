# shellcheck shell=bash
# Makes pebble the cluster's issuer. curl then trusts only its certificates, and knows the shop's address.
curl --fail --cacert pebble.crt --output root.crt https://203.0.113.1:15000/roots/0
kubectl --kubeconfig new.kubeconfig apply -f - <<END
apiVersion: net.fairlead.io/v1alpha1
kind: ProxySettings
metadata: {name: default}
spec:
  acme: {directory: "https://203.0.113.1:14000/dir", caBundle: $(base64 -w0 pebble.crt)}
END
printf '%s\n' cacert=root.crt resolve=shop.example:{80,443}:203.0.113.7 >>.curlrc
