# Odd but ordinary requests, for both peers. tests/case.rs describes the form.

- name: paths
  ingresses: [{}]
  nginx: &plain location / { include web.conf; }
  requests: |
    200 GET /
    200 GET /a/
    200 GET /a.b/c-d_e~f
    200 GET /a%20b+c
    200 GET /a,b:c@d=e!f$g&h'(i)*
    200 GET /a;jsessionid=1
    200 GET /a%25b%3Fc%23d
    200 GET /%C3%A9
    200 GET /a[0]
    200 GET /{4000}
    slashes: 200 GET //a//b
    slashes: 200 GET /fetch/https://other.test/a
    escapes: 200 GET /%61%7e
    escapes: 200 GET /%c3%a9
    escaped-slash: 200 GET /@scope%2fname
    escaped-slash: 200 GET /a%2Fb%5Cc
    unescaped: 200 GET /a|b^c
    unescaped: 200 GET /{a}
    unescaped: 200 GET /"a"
    angles: 200 GET /<a>`b
    utf-8: 200 GET /é
    dots: 200 GET /a/./b/../c
    dots: 200 GET /a/%2e%2e/b
    above-root: 400,200 GET /../a
    backslash: 200 GET /a\b
    percent: 400 GET /100%
    null: 400,200 GET /a%00
    long: 414,200 GET /{9000}
    absolute: 200 GET http://paths.shop.test/a?b

- name: queries
  ingresses: [{}]
  nginx: *plain
  requests: |
    200 GET /?a=1&a=2&b
    200 GET /a?
    200 GET /?a=%2f%2F+%20&b=//c/../d?e
    200 GET /?a[]=1&b={c}|d^e\f`g
    200 GET /?a=100%
    200 GET /?a=é
    quotes: 200 GET /?a="b"
    angles: 200 GET /?a=<b>
    upgrade: 101 GET /?a="b" | Connection: Upgrade | Upgrade: websocket | Web-Status: 101 | Web-Header: Upgrade: websocket
    semicolon: 200 GET /?a=1;b=2

- name: path-types
  ingresses:
    - paths: [Prefix /a web, Prefix /a/b api, Exact /exact api, Prefix /slash/ web, ImplementationSpecific /any web]
  nginx: |
    location = /a { include web.conf; }
    location /a/ { include web.conf; }
    location = /a/b { include path.conf; proxy_pass http://api; }
    location /a/b/ { include path.conf; proxy_pass http://api; }
    location = /exact { include path.conf; proxy_pass http://api; }
    location /slash/ { include web.conf; }
    location /any { include web.conf; }
  requests: |
    200 GET /a
    200 GET /a/
    404,200 GET /ab
    404 GET /A
    200 GET /a/b
    200 GET /a/b/c
    200 GET /a/bc
    200 GET /exact?a
    404 GET /exact/
    200 GET /slash/
    200 GET /slash/a
    200 GET /anything
    404 GET /
    no-slash: 301,404 GET /slash
    escaped-slash: 200 GET /a%2Fb

- name: hosts
  ingresses: [{}]
  nginx: *plain
  requests: |
    404 GET / | Host: unknown.shop.test
    200 GET / | Host: hosts.shop.test:80
    port: 200 GET / | Host: hosts.shop.test:8080
    capitals: 200 GET / | Host: HOSTS.Shop.Test
    dot: 200 GET / | Host: hosts.shop.test.
    tls: 200 GET / | tls

- name: headers
  ingresses: [{}]
  nginx: *plain
  requests: |
    200 GET / | Accept: a | Accept: b | User-Agent: test | Accept-Encoding: br
    200 GET / | Authorization: Bearer {4000}
    200 GET / | X-Name: é | X-Quoted: "a,  b"
    200 GET / | X-Request-ID: mine
    200 GET / | Range: bytes=0-1 | If-None-Match: "a"
    200 GET / | Cookie: a=1; b="2 3"; c
    200 GET / | http1.0
    empty: 200 GET / | X-Empty:
    cookies: 200 GET / | Cookie: a=1 | Cookie: b=2
    spelling: 200 GET / | x-MIXED-Case: a | Web-Header: x-MIXED-Case: b
    underscore: 200 GET / | Api_Key: a
    large: 400,200 GET / | Cookie: a={9000}
    hop: 200 GET / | Connection: X-Hop | X-Hop: a
    te: 200 GET / | TE: trailers
    proxy: 200 GET / | Proxy: a
    proxy-authorization: 200 GET / | Proxy-Authorization: Basic YTpi
    forwarded: 200 GET / | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Host: a.test | X-Forwarded-Proto: https | X-Real-IP: 192.0.2.1
    other-forwarded: 200 GET / | Forwarded: for=192.0.2.1 | X-Forwarded-User: ali

- name: bodies
  ingresses: [{}]
  nginx: *plain
  requests: |
    200 POST / | body 100
    200 POST / | body 0
    200 PUT / | body 500000
    200 PATCH / | body 100
    200 DELETE /
    200 DELETE / | body 100
    200 GET / | body 100
    200 OPTIONS /
    200 PROPFIND / | body 100
    200 HEAD /
    no-length: 200 POST /
    chunks: 200 POST / | chunks 100
    chunks: 200 POST / | chunks 200000
    no-chunks: 200 POST / | chunks 0
    expect: 200 POST / | body 100 | Expect: 100-continue
    large: 413,200 POST / | body 1100000
    trace: 405,200 TRACE /

- name: answers
  ingresses: [{paths: [Prefix / web, Prefix /dead dead, Prefix /empty empty]}]
  nginx: |
    location / { include web.conf; }
    location = /dead { include path.conf; proxy_pass http://dead; }
    # Lua answers this for a backend without pods.
    location = /empty { return 503; }
  requests: |
    204 GET / | Web-Status: 204
    304 GET / | Web-Status: 304 | Web-Header: ETag: "a"
    404 GET / | Web-Status: 404
    503 GET / | Web-Status: 503 | Web-Header: Retry-After: 5
    302 GET / | Web-Status: 302 | Web-Header: Location: /a/../b
    301 GET / | Web-Status: 301 | Web-Header: Location: http://web:8080/a
    401 GET / | Web-Status: 401 | Web-Header: WWW-Authenticate: Basic | Web-Header: WWW-Authenticate: Bearer
    200 GET / | Web-Header: Set-Cookie: a=1; Domain=web; Path=/a | Web-Header: Set-Cookie: b=2
    200 GET / | Web-Body: 500000
    200 GET / | Web-Chunks: 20000
    200 GET / | Web-Chunks: 20000 | http1.0
    200 GET / | Web-Body: 5000 | Web-Header: Content-Type: text/html | Accept-Encoding: gzip
    upgrade: 101 GET / | Connection: Upgrade | Upgrade: websocket | Web-Status: 101 | Web-Header: Upgrade: websocket
    502 GET /dead
    503 GET /empty
    server: 200 GET / | Web-Header: Server: gunicorn
    accel: 200 GET / | Web-Header: X-Accel-Buffering: no
    large: 502,200 GET / | Web-Header: Set-Cookie: a={5000}

- name: http2
  ingresses: [{tls: true}]
  nginx: location / { include web.conf; include to-https.conf; }
  requests: |
    200 GET /a?b | tls | http2
    200 GET / | tls | http2 | Cookie: a=1 | Cookie: b=2
    200 POST / | tls | http2 | body 100000
    200 HEAD / | tls | http2
    200 GET / | tls | http2 | Web-Chunks: 20000
