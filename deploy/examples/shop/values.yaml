web:
  image: fairlead/hello:0.1
  # A change of this replaces the pods.
  greeting: Welcome
  minReplicas: 3
  maxReplicas: 8
  # The autoscaler's targets for one pod.
  connectionsPerSecond: 100
  requestsPerSecond: 2000
  cpuPercent: 400

ingress:
  host: shop.example
  # A Secret with the host's certificate. Until it exists, the proxy shows a self-signed one.
  tlsSecret: shop-tls

database:
  image: redis:7
  password: change-me
  storage: 256Mi
  # The migration Job records this number.
  schema: 1
  backupSchedule: "0 3 * * *"
