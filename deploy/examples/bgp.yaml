# Every node announces all VIPs to one router, which spreads connections over the nodes.
apiVersion: net.fairlead.io/v1alpha1
kind: BGPPeer
metadata:
  name: router
spec:
  address: 198.18.0.1
  peerASN: 64512
  localASN: 64513
  # The router drops a dead node's routes after 3 x 300 ms.
  bfd: {}
---
apiVersion: net.fairlead.io/v1alpha1
kind: BGPAdvertisement
metadata:
  name: vips
spec:
  announce: [VIPs]
