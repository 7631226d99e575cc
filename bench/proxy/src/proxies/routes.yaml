# Traefik's dynamic configuration.
http:
  routers:
    http:
      entryPoints: [http]
      rule: Host(`@HOST@`)
      service: web
    tls:
      entryPoints: [tls]
      rule: Host(`@HOST@`)
      service: web
      tls: {}
  services:
    web:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:@BACKEND@
tls:
  certificates:
    - certFile: tls.pem
      keyFile: tls.pem
