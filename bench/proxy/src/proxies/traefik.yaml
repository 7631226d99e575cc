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
# The facts of Fairlead's access log.
#LOGS accessLog:
#LOGS   filePath: access.log
#LOGS   format: json
#LOGS   bufferingSize: 100
#LOGS   fields:
#LOGS     defaultMode: drop
#LOGS     names: {StartUTC: keep, RequestProtocol: keep, RequestMethod: keep, RequestPath: keep, RequestHost: keep,
#LOGS       ClientHost: keep, RequestScheme: keep, RouterName: keep, ServiceName: keep, ServiceAddr: keep,
#LOGS       RetryAttempts: keep, DownstreamStatus: keep, DownstreamContentSize: keep, Duration: keep}
#LOGS     headers:
#LOGS       defaultMode: drop
#LOGS       names: {User-Agent: keep}
