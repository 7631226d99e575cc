# Traefik adds the forwarded headers by itself, and runs as many threads at a time as it has CPUs.
global:
  checkNewVersion: false
  sendAnonymousUsage: false
entryPoints:
  http:
    address: 127.0.0.1:@HTTP@
  tls:
    address: 127.0.0.1:@TLS@
providers:
  file:
    filename: routes.yaml
    watch: false
