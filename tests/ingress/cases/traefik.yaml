# Traefik's annotations, Middlewares and IngressRoutes. Traefik reads these objects itself.

# This needs both of its providers.
- name: ready
  ingresses: [{middlewares: [{addPrefix: {prefix: /a}}]}]
  requests: 200 GET /

- name: entry-points
  ingresses:
    - {tls: true, paths: [Prefix /both web]}
    - {tls: true, paths: [Prefix /secure web], annotations: {router.entrypoints: websecure, router.tls: "true"}}
    - {paths: [Prefix /plain web], annotations: {router.entrypoints: web}}
  requests: |
    200 GET /both | tls
    200 GET /secure | tls
    200 GET /plain
    404 GET /plain | tls
    both: 200 GET /both
    secure: 404 GET /secure

- name: priorities
  ingresses:
    - {paths: [Prefix /a web], annotations: {router.priority: "1000"}}
    - {paths: [Prefix /a/b api, Prefix / api, Exact /c web]}
  requests: |
    200 GET /a/b
    200 GET /b
    exact: 200 GET /c

- name: path-matchers
  ingresses:
    - {paths: [ImplementationSpecific /exact web, Prefix /typed web], annotations: {router.pathmatcher: Path}}
    - {paths: [ImplementationSpecific /start web], annotations: {router.pathmatcher: PathPrefix}}
    - {paths: ["ImplementationSpecific /(a|b)$ web"], annotations: {router.pathmatcher: PathRegexp}}
    - {paths: [Prefix /longer/path api]}
  requests: |
    200 GET /exact
    404 GET /exact/c
    200 GET /typed/c
    200 GET /started
    200 GET /a
    200 GET /c/b
    404 GET /A
    404 GET /ab
    200 GET /longer/path/a

- name: pod-tls
  ingresses: [{paths: [Prefix / secure]}]
  requests: 200 GET /a

- name: strip
  ingresses:
    - {paths: [Prefix /app web], middlewares: [{stripPrefix: {prefixes: [/other, /app]}}]}
    - {paths: [Prefix /slash/ web], middlewares: [{stripPrefix: {prefixes: [/slash/]}}]}
    - {middlewares: [{stripPrefix: {prefixes: [/wide]}}]}
  requests: |
    200 GET /app
    200 GET /app/
    200 GET /app?a
    200 GET /app/a/b/?c=%2f
    200 GET /app/a%20b%2Fc
    200 GET /apple
    200 GET /app/a | X-Forwarded-Prefix: /forged
    200 GET /slash/a
    200 GET /a
    wide: 200 GET /wide/a

- name: new-paths
  ingresses:
    - {paths: [Prefix /add web], middlewares: [{addPrefix: {prefix: /v2}}]}
    - {paths: [Prefix /fixed web], middlewares: [{replacePath: {path: /new}}]}
    - {paths: [Prefix /regex web], middlewares: [{replacePathRegex: {regex: "^/regex/(.*)/end$", replacement: "/new/${1}"}}]}
    - {paths: [Prefix /all web], middlewares: [{replacePathRegex: {regex: "-", replacement: _}}]}
  requests: |
    200 GET /add
    200 GET /add/a%2Fb/?c
    200 GET /regex/a
    replaced: 200 GET /fixed/a?b
    replaced: 200 GET /regex/a/b%20c/end?d
    twice: 200 GET /all/a-b-c

- name: steps
  ingresses:
    - {paths: [Prefix /app web], middlewares: [{stripPrefix: {prefixes: [/app]}}, {addPrefix: {prefix: /v2}}]}
    - {paths: [Prefix /slash web], middlewares: [{stripPrefix: {prefixes: [/slash], forceSlash: true}}, {addPrefix: {prefix: /v2}}]}
    - paths: [Prefix /old web]
      middlewares: [{stripPrefix: {prefixes: [/old]}}, {redirectRegex: {regex: '^http://([^/]+)/$', replacement: "http://${1}/old/start"}}]
  requests: |
    200 GET /app
    200 GET /app/
    200 GET /app/a%20b?c
    200 GET /slash
    302 GET /old
    200 GET /old/start

- name: login-in-steps
  ingresses:
    - paths: [Prefix /app web]
      middlewares: [{stripPrefix: {prefixes: [/app]}}, {forwardAuth: {address: "http://login.shop.svc/check"}}, {addPrefix: {prefix: /v2}}]
  requests: |
    200 GET /app
    200 GET /app/a?b
    401 GET /app/a | Login-Status: 401

- name: to-https
  ingresses:
    - {middlewares: [{redirectScheme: {scheme: https, permanent: true}}]}
    - {paths: [Prefix /for-now web], middlewares: [{redirectScheme: {scheme: https}}]}
    - {paths: [Prefix /port web], middlewares: [{redirectScheme: {scheme: https, port: "8443", permanent: true}}]}
  requests: |
    200 GET /a | tls
    308 POST /a/?b=%2f | body 10
    308 POST /a | body 10 | Host: to-https.shop.test:8080
    308 POST /port | body 10
    get: 301 GET /a
    for-now: 302 GET /for-now

- name: redirects
  ingresses:
    - middlewares: [{redirectRegex: {regex: '^https?://([^/]+)/old/(.*)', replacement: "https://${1}/new/${2}", permanent: true}}]
    - paths: [Prefix /dav web]
      middlewares: [{redirectRegex: {regex: /dav$, replacement: /remote/}}]
  requests: |
    301 GET /old/a%20b?c=%2f
    301 GET /old/ | tls
    200 GET /other
    302 GET /dav
    200 GET /dav?a
    post: 308 POST /old/a | body 10
    post: 307 POST /dav | body 10

- name: ranges
  ingresses:
    - {middlewares: [{ipAllowList: {sourceRange: [127.0.0.2/31, 127.0.0.9]}}]}
    - {paths: [Prefix /old web], middlewares: [{ipWhiteList: {sourceRange: [127.0.0.4]}}]}
  requests: |
    200 GET / | from 127.0.0.3
    200 GET / | from 127.0.0.9
    403 GET /
    403 GET / | X-Forwarded-For: 127.0.0.2
    200 GET /old | from 127.0.0.4
    403 GET /older | from 127.0.0.3

- name: password
  ingresses:
    - {middlewares: [{basicAuth: {secret: users}}]}
    - {paths: [Prefix /removed web], middlewares: [{basicAuth: {secret: users, realm: Staff, removeHeader: true}}]}
  requests: |
    401 GET /
    401 GET /removed | Authorization: Basic YWxpOm5v
    200 GET / | Authorization: Basic YWxpOnNlc2FtZQ==
    200 GET /removed | Authorization: Basic YWxpOnNlc2FtZQ==

- name: login
  ingresses: [{middlewares: [{forwardAuth: {address: "http://login.shop.svc/check?a=1", authResponseHeaders: [X-User, X-Groups]}}]}]
  requests: |
    200 GET /a?b=%2f | Cookie: a=1 | Authorization: Bearer a
    200 POST /a | body 100
    200 GET / | X-User: root | X-Groups: root | Login-Header: X-User: ali | Login-Header: X-Other: a
    200 GET / | Login-Header: X-Groups: a | Login-Header: X-Groups: b
    401 GET / | Login-Status: 401 | Login-Header: WWW-Authenticate: Bearer
    403 GET / | Login-Status: 403
    404 GET / | Login-Status: 404
    302 GET / | Login-Status: 302 | Login-Header: Location: https://login.test/in | Login-Header: Set-Cookie: a=1
    underscore: 200 GET / | X_User: root
    relative: 302 GET / | Login-Status: 302 | Login-Header: Location: /in
    cookie: 200 GET / | Login-Header: Set-Cookie: a=1

- name: login-few-headers
  ingresses: [{middlewares: [{forwardAuth: {address: "http://login.shop.svc/check", authRequestHeaders: [Cookie, Login-Status]}}]}]
  requests: |
    200 GET /a | Cookie: a=1 | X-Other: a
    401 GET /a | Login-Status: 401

- name: login-by-name
  ingresses: [{middlewares: [{forwardAuth: {address: "http://login/check"}}]}]
  requests: |
    200 GET /a
    401 GET /a | Login-Status: 401

- name: login-after-headers
  ingresses:
    - middlewares:
        - headers: {customRequestHeaders: {X-Mode: strict, X-Removed: "", X-User: ""}}
        - forwardAuth: {address: "http://login.shop.svc/check", authResponseHeaders: [X-User]}
        - headers: {customRequestHeaders: {X-Late: a}}
  requests: |
    200 GET /a
    200 GET /a | X-Mode: lax | X-Removed: a | X-User: root | X-Late: b | Login-Header: X-User: ali
    401 GET /a | Login-Status: 401

# The field alone must not turn TLS on.
- name: login-unverified
  ingresses: [{middlewares: [{forwardAuth: {address: "http://login.shop.svc/check", tls: {insecureSkipVerify: true}}}]}]
  requests: |
    200 GET /a
    401 GET /a | Login-Status: 401

- name: limits
  ingresses: [{middlewares: [{rateLimit: {average: 1, period: 1m, burst: 2}}]}]
  requests: |
    200 GET /
    200 GET /
    over: 429 GET /
    200 GET / | from 127.0.0.2

- name: set-headers
  ingresses:
    - middlewares:
        - headers:
            customRequestHeaders: {X-Set: a $b, X-Removed: "", X-Forwarded-Proto: https}
            customResponseHeaders: {X-Set: b, X-Removed: ""}
    - paths: [Prefix /safe web]
      middlewares:
        - headers:
            stsSeconds: 600
            stsIncludeSubdomains: true
            stsPreload: true
            frameDeny: true
            contentTypeNosniff: true
            browserXssFilter: true
            referrerPolicy: same-origin
            contentSecurityPolicy: default-src 'self'
            permissionsPolicy: camera=()
    - paths: [Prefix /forced web]
      middlewares: [{headers: {stsSeconds: 600, forceSTSHeader: true, customFrameOptionsValue: SAMEORIGIN}}]
  requests: |
    200 GET /
    200 GET / | X-Set: c | X-Removed: c | Web-Header: X-Set: d | Web-Header: X-Removed: d
    200 GET /safe
    200 GET /safe | tls
    404 GET /safe | tls | Web-Status: 404 | Web-Header: X-Frame-Options: SAMEORIGIN
    200 GET /forced

- name: cors
  ingresses:
    - middlewares:
        - headers:
            accessControlAllowOriginList: ["https://a.test"]
            accessControlAllowMethods: [GET, PUT]
            accessControlAllowHeaders: [X-A, X-B]
            accessControlExposeHeaders: [X-C]
            accessControlAllowCredentials: true
            accessControlMaxAge: 60
            addVaryHeader: true
    - {paths: [Prefix /any web], middlewares: [{headers: {accessControlAllowOriginList: ["*"]}}]}
  requests: |
    200 GET / | Origin: https://a.test
    200 OPTIONS / | Origin: https://a.test
    other: 200 GET / | Origin: https://b.test
    any: 200 GET /any | Origin: https://b.test
    preflight: 200 OPTIONS / | Origin: https://a.test | Access-Control-Request-Method: PUT

- name: compress
  ingresses: [{middlewares: [{compress: {}}]}]
  requests: |
    200 GET / | Accept-Encoding: gzip | Web-Body: 5000 | Web-Header: Content-Type: text/html
    plain: 200 GET / | Accept-Encoding: gzip | Web-Body: 100 | Web-Header: Content-Type: text/html
    plain: 200 GET / | Accept-Encoding: identity | Web-Body: 5000 | Web-Header: Content-Type: text/html
    binary: 200 GET / | Accept-Encoding: gzip | Web-Body: 5000 | Web-Header: Content-Type: application/octet-stream
    brotli: 200 GET / | Accept-Encoding: br | Web-Body: 5000 | Web-Header: Content-Type: text/html

- name: buffering
  ingresses: [{middlewares: [{buffering: {maxRequestBodyBytes: 1000}}]}]
  requests: |
    200 POST / | body 1000
    413 POST / | body 1001
    200 POST / | chunks 1000
    413 POST / | chunks 1001

- name: chain
  ingresses: [{paths: [Prefix /app web], middlewares: [{chain: {middlewares: [{name: only}, {name: strip}]}}]}]
  objects:
    - {kind: Middleware, metadata: {name: only}, spec: {ipAllowList: {sourceRange: [127.0.0.2]}}}
    - {kind: Middleware, metadata: {name: strip}, spec: {stripPrefix: {prefixes: [/app]}}}
  requests: |
    403 GET /app/a
    200 GET /app/a | from 127.0.0.2

- name: login-and-errors
  ingresses:
    - middlewares: [{errors: {status: ["404", 500-599], query: "/{status}.html?from={url}", service: {name: pages, port: 80}}}]
    - paths: [Prefix /private web]
      middlewares:
        - errors: {status: [401-403], statusRewrites: {"401": 302}, query: "/start/{originalStatus}", service: {name: pages, port: 80}}
        - forwardAuth: {address: "http://login.shop.svc/check"}
    - paths: [Prefix /late web]
      middlewares:
        - ipAllowList: {sourceRange: [127.0.0.2]}
        - errors: {status: ["403"], service: {name: pages, port: 80}}
  requests: |
    200 GET /
    403 GET / | Web-Status: 403
    page: 404 GET /a?b=c | Web-Status: 404
    page: 503 POST / | body 10 | Web-Status: 503
    page: 302 GET /private | Login-Status: 401
    page: 403 GET /private | Login-Status: 403
    403 GET /late
    page: 403 GET /late | from 127.0.0.2 | Web-Status: 403

- name: clients
  objects:
    - kind: IngressRoute
      metadata: {name: clients}
      spec:
        routes:
          - {kind: Rule, match: "Host(`clients.shop.test`) && Path(`/a`) && ClientIP(`127.0.0.2/31`)", services: [{name: api, port: 80}]}
          - {kind: Rule, match: "Host(`clients.shop.test`) && Path(`/b`) && !ClientIP(`127.0.0.2`)", services: [{name: api, port: 80}]}
          - {kind: Rule, match: "Host(`clients.shop.test`) && !(PathPrefix(`/c`) || Header(`X-Robot`, `1`))", priority: 1, services: [{name: web, port: 80}]}
  requests: |
    200 GET /a
    200 GET /a | X-Real-Ip: 127.0.0.2
    200 GET /a | from 127.0.0.3
    200 GET /b
    200 GET /b | from 127.0.0.2
    404 GET /c
    404 GET /d | X-Robot: 1

- name: routes
  objects:
    - kind: IngressRoute
      metadata: {name: routes}
      spec:
        routes:
          - {kind: Rule, match: "Host(`routes.shop.test`) && PathPrefix(`/a`)", services: [{name: web, port: 80}]}
          - {kind: Rule, match: "Host(`routes.shop.test`) && PathPrefix(`/a`) && Method(`POST`)", services: [{name: api, port: 80}]}
          - {kind: Rule, match: "Host(`routes.shop.test`) && (Path(`/b`) || PathRegexp(`[.]png$`))", services: [{name: api, port: http}]}
          - {kind: Rule, match: "Host(`routes.shop.test`) && Header(`X-Beta`, `1`)", priority: 1000, services: [{name: api, port: 80}]}
          - {kind: Rule, match: "Host(`routes.shop.test`) && Query(`v`, `2`)", priority: 1, services: [{name: api, port: 80}]}
          - {kind: Rule, match: "Host(`routes.shop.test`) && PathPrefix(`/app`)", middlewares: [{name: strip}], services: [{name: api, port: 80}]}
  requests: |
    200 GET /a
    200 GET /ab | tls
    200 POST /a | body 10
    200 GET /b
    404 GET /b/
    200 GET /a/c.png
    200 GET /a | X-Beta: 1
    200 GET /a | X-Beta: 2
    200 GET /c?v=2
    200 GET /a?v=2
    404 GET /c?v=3
    200 GET /app/a

- name: subdomains
  objects:
    - kind: IngressRoute
      metadata: {name: subdomains}
      spec:
        routes:
          - {kind: Rule, match: 'HostRegexp(`^.+\.subdomains\.shop\.test$`) && Path(`/any`)', services: [{name: web, port: 80}]}
          - {kind: Rule, match: 'HostRegexp(`^[a-z]+\.subdomains\.shop\.test$`) && Path(`/letters`)', services: [{name: api, port: 80}]}
  requests: |
    404 GET /any
    200 GET /any | Host: a-1.subdomains.shop.test
    200 GET /letters | Host: a.subdomains.shop.test
    404 GET /letters | Host: a-1.subdomains.shop.test
    deep: 200 GET /any | Host: a.b.subdomains.shop.test
