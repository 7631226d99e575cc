# The annotations of ingress-nginx. `nginx` is what its template makes of them, with the files of nginx/.

- name: ready
  ingresses: [{}]
  nginx: location / { include web.conf; }
  requests: 200 GET /

- name: regex
  ingresses:
    - paths: ["ImplementationSpecific /id/[0-9]{3} web", ImplementationSpecific /end$ api, Prefix /plain api]
      annotations: {use-regex: "true"}
    - paths: [Prefix /other api]
  nginx: |
    location ~* "^/id/[0-9]{3}" { include web.conf; }
    location ~* ^/plain { include path.conf; proxy_pass http://api; }
    location ~* ^/other/ { include path.conf; proxy_pass http://api; }
    location ~* ^/other { include path.conf; proxy_pass http://api; }
    location ~* ^/end$ { include path.conf; proxy_pass http://api; }
  requests: |
    200 GET /id/123
    200 GET /ID/1234/a
    404 GET /id/12
    404 GET /a/id/123
    200 GET /end?a
    404 GET /end/
    200 GET /plainer
    200 GET /other/a
    neighbour: 200 GET /OTHERS

- name: rewrite
  ingresses:
    - paths: ["ImplementationSpecific /app(/|$)(.*) web"]
      annotations: {use-regex: "true", rewrite-target: /$2, x-forwarded-prefix: /app}
  nginx: |
    location ~* "^/app(/|$)(.*)" {
      include web.conf;
      rewrite "(?i)/app(/|$)(.*)" /$2 break;
      proxy_set_header X-Forwarded-Prefix /app;
    }
  requests: |
    200 GET /app
    200 GET /app/
    200 GET /APP/a/b/?c=%2f&d
    200 GET /app/a%20b%3Fc%25d
    200 GET /app/%C3%A9
    200 GET /app//a//b
    200 GET /app/a+b,c
    200 GET /app/a | X-Forwarded-Prefix: /forged
    404 GET /apple
    reserved: 200 GET /app/a%2Fb
    reserved: 200 GET /app/a%40b%2Bc

- name: rewrite-fixed
  ingresses:
    - {paths: [Prefix /a web], annotations: {rewrite-target: /}}
    - {paths: [Prefix /same web], annotations: {rewrite-target: /same, x-forwarded-prefix: /same}}
    - {paths: ["ImplementationSpecific /find/(.*) web"], annotations: {rewrite-target: "/search?q=$1"}}
  nginx: |
    location ~* ^/find/(.*) { include web.conf; rewrite (?i)/find/(.*) /search?q=$1 break; }
    location ~* ^/same { include web.conf; }
    location ~* ^/a { include web.conf; rewrite (?i)/a / break; }
  requests: |
    200 GET /a
    200 GET /a/b?c
    200 GET /find/a
    200 GET /find/a?b=1
    loose: 200 GET /ab
    loose: 200 GET /A
    same: 200 GET /same/a

- name: rewrite-url
  ingresses:
    - {paths: ["ImplementationSpecific /old/(.*) web"], annotations: {rewrite-target: "https://new.test/$1"}}
    - {paths: ["ImplementationSpecific /find/(.*) web"], annotations: {rewrite-target: "http://new.test:81/search?q=$1"}}
  nginx: |
    location ~* ^/find/(.*) { include web.conf; rewrite (?i)/find/(.*) http://new.test:81/search?q=$1 break; }
    location ~* ^/old/(.*) { include web.conf; rewrite (?i)/old/(.*) https://new.test/$1 break; }
  requests: |
    302 GET /old/
    302 GET /OLD/a/b?c=d&e
    302 GET /find/a
    302 GET /find/a?b=1

- name: vhost
  ingresses: [{annotations: {upstream-vhost: "inner.test:8080"}}]
  nginx: location / { include web.conf; set $pod_host inner.test:8080; }
  requests: |
    200 GET /a
    302 GET /a | Web-Status: 302 | Web-Header: Location: http://inner.test:8080/b

- name: names
  ingresses:
    - paths: [Prefix / web, Prefix /api api]
      annotations:
        upstream-vhost: $service_name.$namespace.svc:$service_port
        configuration-snippet: |
          proxy_set_header l5d-dst-override $service_name.$namespace.svc.cluster.local:$service_port;
          more_set_headers "X-Ingress: $ingress_name";
  nginx: |
    set $namespace shop;
    set $ingress_name names-0;
    set $service_port 80;
    more_set_headers "X-Ingress: $ingress_name";
    location / {
      include web.conf;
      set $service_name web;
      set $pod_host $service_name.$namespace.svc:$service_port;
      proxy_set_header l5d-dst-override $service_name.$namespace.svc.cluster.local:$service_port;
    }
    location /api/ {
      include path.conf;
      set $service_name api;
      set $pod_host $service_name.$namespace.svc:$service_port;
      proxy_set_header l5d-dst-override $service_name.$namespace.svc.cluster.local:$service_port;
      proxy_pass http://api;
    }
  requests: |
    200 GET /a | l5d-dst-override: forged
    200 GET /api/a

- name: custom-headers
  ingresses: [{annotations: {custom-headers: shop/headers}}]
  objects: [{kind: ConfigMap, metadata: {name: headers}, data: {X-Frame-Options: DENY, X-Price: $5}}]
  nginx_http: geo $dollar { default $; }
  nginx: |
    location / { include web.conf; more_set_headers "X-Frame-Options: DENY" "X-Price: ${dollar}5"; }
  requests: |
    200 GET /
    404 GET / | Web-Status: 404 | Web-Header: X-Frame-Options: SAMEORIGIN

- name: alias
  ingresses: [{annotations: {server-alias: second.shop.test}}, {paths: [Prefix /api api]}]
  nginx: |
    server_name second.shop.test;
    location / { include web.conf; }
    location /api/ { include path.conf; proxy_pass http://api; }
  requests: |
    200 GET / | Host: second.shop.test
    200 GET /api/a | Host: second.shop.test

- name: snippet
  ingresses:
    - annotations:
        configuration-snippet: |
          more_set_headers "X-Set: $request_method $host";
          more_clear_headers X-Cleared;
          proxy_hide_header X-Hidden;
          add_header X-Added a;
          proxy_set_header X-Uri $request_uri;
          proxy_set_header X-Secret "";
          rewrite ^/old/(.*)$ /new/$1 permanent;
          rewrite ^/v1/(.*)$ /v2/$1 break;
  nginx: |
    location / {
      include web.conf;
      more_set_headers "X-Set: $request_method $host";
      more_clear_headers X-Cleared;
      proxy_hide_header X-Hidden;
      add_header X-Added a;
      proxy_set_header X-Uri $request_uri;
      proxy_set_header X-Secret "";
      rewrite ^/old/(.*)$ /new/$1 permanent;
      rewrite ^/v1/(.*)$ /v2/$1 break;
    }
  requests: |
    200 GET /a?b | X-Secret: a | X_Secret: a | X-Uri: forged
    200 GET / | Web-Header: X-Set: a | Web-Header: X-Cleared: a | Web-Header: X-Hidden: a | Web-Header: X-Added: b
    200 GET /v1/a?b
    301 GET /old/a?b
    error: 404 GET / | Web-Status: 404

- name: conditions
  ingresses:
    - annotations:
        configuration-snippet: |
          if ($host != conditions.shop.test) { return 308 https://other.test/; }
          if ($uri = /) { return 302 $scheme://$host/start; }
          if ($host = 'conditions.shop.test') { rewrite ^/old/(.*)$ https://new.test/$1 permanent; }
  nginx: |
    location / {
      include web.conf;
      if ($host != conditions.shop.test) { return 308 https://other.test/; }
      if ($uri = /) { return 302 $scheme://$host/start; }
      if ($host = 'conditions.shop.test') { rewrite ^/old/(.*)$ https://new.test/$1 permanent; }
    }
  requests: |
    200 GET /a
    302 GET /?a
    301 GET /old/a?b

- name: variables
  ingresses:
    - annotations:
        configuration-snippet: |
          proxy_set_header X-Origin ${origin}_1;
          set $origin $scheme://$host;
          set $policy "a;";
          set $policy "${policy} b";
          more_set_headers "X-Policy: $policy";
  nginx: |
    location / {
      include web.conf;
      proxy_set_header X-Origin ${origin}_1;
      set $origin $scheme://$host;
      set $policy "a;";
      set $policy "${policy} b";
      more_set_headers "X-Policy: $policy";
    }
  requests: |
    200 GET /a | X-Origin: forged

- name: server-snippet
  ingresses:
    - annotations:
        server-snippet: |
          add_header X-Robots-Tag none always;
          location /metrics { deny all; }
          location ~* \.env$ { return 404; }
          location = /.well-known/carddav { return 301 $scheme://$host/dav; }
    - paths: [Prefix /api api]
  nginx: |
    add_header X-Robots-Tag none always;
    location /metrics { deny all; }
    location ~* \.env$ { return 404; }
    location = /.well-known/carddav { return 301 $scheme://$host/dav; }
    location / { include web.conf; }
    location /api/ { include path.conf; proxy_pass http://api; }
  requests: |
    200 GET /a
    200 GET /api/a
    location: 403 GET /metrics
    location: 403 GET //metrics2/a
    location: 404 GET /api/.ENV
    location: 301 GET /.well-known/carddav?a

- name: tls
  ingresses:
    - {tls: true}
    - {tls: true, paths: [Prefix /plain web], annotations: {ssl-redirect: "false"}}
  nginx: |
    location / { include web.conf; include to-https.conf; }
    location /plain/ { include web.conf; }
  requests: |
    200 GET /a | tls
    200 GET /a | tls | Host: tls.shop.test:443
    200 GET /a | tls | Web-Header: Strict-Transport-Security: max-age=1
    308 GET /a?b=%2f
    308 POST /a | body 10
    308 GET /a | Host: tls.shop.test:8080
    308 GET /a | X-Forwarded-Proto: https
    200 GET /plain/a
    spelling: 308 GET /a//%62
    slash: 308 GET /a/
    slash: 308 GET /

- name: forced-tls
  ingresses: [{annotations: {force-ssl-redirect: "true"}}]
  nginx: location / { include web.conf; include to-https.conf; }
  requests: 308 GET /a?b

- name: app-root
  ingresses: [{annotations: {app-root: /app}}]
  nginx: |
    if ($uri = /) { return 302 $scheme://$http_host/app; }
    location / { include web.conf; }
  requests: |
    302 GET /
    302 GET /?a
    302 GET / | Host: app-root.shop.test:8080
    200 GET /a

- name: twin
  ingresses: [{annotations: {from-to-www-redirect: "true"}}]
  nginx_http: |
    server { server_name www.twin.shop.test; include listen.conf; return 308 $scheme://twin.shop.test:$pass_port$without_last_slash; }
  nginx: location / { include web.conf; }
  requests: |
    200 GET /a
    www: 308 GET /a?b | Host: www.twin.shop.test

- name: redirects
  ingresses:
    - {paths: [Exact /a web], annotations: {permanent-redirect: "https://other.test/new"}}
    - {paths: [Exact /b web], annotations: {permanent-redirect: "https://other.test$request_uri", permanent-redirect-code: "308"}}
    - {paths: [Exact /c web], annotations: {temporal-redirect: "https://other.test/?from=c"}}
    - {paths: [Exact /d web], annotations: {temporal-redirect: "https://other.test", temporal-redirect-code: "307"}}
    - {paths: [Exact /e web], annotations: {permanent-redirect: "https://other.test/1", temporal-redirect: "https://other.test/2"}}
    - {paths: [Exact /f web], annotations: {permanent-redirect: "https://other.test/", allowlist-source-range: 192.0.2.0/24}}
  nginx: |
    location = /a { return 301 https://other.test/new; }
    location = /b { return 308 https://other.test$request_uri; }
    location = /c { return 302 https://other.test/?from=c; }
    location = /d { return 307 https://other.test; }
    location = /e { return 302 https://other.test/2; }
    location = /f { allow 192.0.2.0/24; deny all; return 301 https://other.test/; }
  requests: |
    301 GET /a?q
    308 POST /b?q=%2f | body 10
    302 GET /c?q
    307 GET /d
    302 GET /e
    guarded: 301 GET /f

- name: pod-tls
  ingresses:
    - {paths: [Exact /a secure], annotations: {backend-protocol: HTTPS}}
    - paths: [Exact /b secure]
      annotations: {backend-protocol: HTTPS, proxy-ssl-secret: shop/client, proxy-ssl-verify: "on", proxy-ssl-name: secure.shop.svc}
    - paths: [Exact /c secure]
      annotations: {backend-protocol: HTTPS, proxy-ssl-secret: shop/client, proxy-ssl-verify: "on", proxy-ssl-name: other.test}
    - {paths: [Exact /d web], annotations: {backend-protocol: AUTO_HTTP}}
  nginx: |
    proxy_ssl_trusted_certificate authority.pem;
    proxy_ssl_certificate_key client.pem;
    proxy_ssl_session_reuse off;
    location = /a { include path.conf; proxy_pass https://secure; }
    location = /b {
      include path.conf; proxy_pass https://secure;
      proxy_ssl_certificate client.pem; proxy_ssl_verify on; proxy_ssl_name secure.shop.svc;
    }
    location = /c {
      include path.conf; proxy_pass https://secure;
      proxy_ssl_certificate client.pem; proxy_ssl_verify on; proxy_ssl_name other.test;
    }
    location = /d { include path.conf; proxy_pass $scheme://web; }
  requests: |
    200 GET /a
    200 GET /b
    502 GET /c
    200 GET /d

- name: body-size
  ingresses:
    - {annotations: {proxy-body-size: 1k}}
    - {paths: [Exact /any web], annotations: {proxy-body-size: "0"}}
    - {paths: [Exact /stream web], annotations: {proxy-request-buffering: "off"}}
  nginx: |
    location / { include web.conf; client_max_body_size 1k; }
    location = /any { include web.conf; client_max_body_size 0; }
    location = /stream { include web.conf; proxy_request_buffering off; }
  requests: |
    200 POST / | body 1024
    413 POST / | body 1025
    200 POST / | chunks 1024
    413 POST / | chunks 1025
    200 POST /any | chunks 1100000
    200 POST /stream | chunks 200000

- name: timeout
  ingresses: [{annotations: {proxy-read-timeout: "1"}}]
  nginx: location / { include web.conf; proxy_read_timeout 1s; }
  requests: "504 POST / | body 10 | Web-Status: never"

- name: retries
  ingresses:
    - {paths: [Exact /a trio], annotations: {proxy-next-upstream: error timeout http_503, proxy-next-upstream-tries: "2"}}
    - {paths: [Exact /b trio], annotations: {proxy-next-upstream: http_503 non_idempotent}}
    - {paths: [Exact /c trio]}
    - {paths: [Exact /d trio], annotations: {proxy-read-timeout: "1", proxy-next-upstream-tries: "2"}}
    - {paths: [Exact /e trio], annotations: {proxy-read-timeout: "1"}}
    - {paths: [Exact /f trio], annotations: {proxy-read-timeout: "2", proxy-next-upstream-timeout: "1"}}
  nginx: |
    location = /a { include path.conf; proxy_pass http://trio; proxy_next_upstream error timeout http_503; proxy_next_upstream_tries 2; }
    location = /b { include path.conf; proxy_pass http://trio; proxy_next_upstream http_503 non_idempotent; }
    location = /c { include path.conf; proxy_pass http://trio; }
    location = /d { include path.conf; proxy_pass http://trio; proxy_read_timeout 1s; proxy_next_upstream_tries 2; }
    location = /e { include path.conf; proxy_pass http://trio; proxy_read_timeout 1s; }
    location = /f { include path.conf; proxy_pass http://trio; proxy_read_timeout 2s; proxy_next_upstream_timeout 1s; }
  requests: |
    503 GET /a | Trio-Status: 503
    503 PUT /a | Trio-Status: 503 | body 10
    503 POST /a | Trio-Status: 503 | body 10
    500 GET /a | Trio-Status: 500
    unsafe: 503 GET /b | Trio-Status: 503
    503 GET /c | Trio-Status: 503
    unsafe: 503 POST /b | Trio-Status: 503 | body 10
    504 GET /d | Trio-Status: never
    timeout: 504 GET /e | Trio-Status: never
    504 GET /f | Trio-Status: never

- name: pod-redirects
  ingresses:
    - {annotations: {proxy-redirect-from: "http://inner:8080/", proxy-redirect-to: "https://outer.test/app/"}}
    - {paths: [Exact /path web], annotations: {proxy-redirect-from: /, proxy-redirect-to: /app/}}
  nginx: |
    location / { include web.conf; proxy_redirect http://inner:8080/ https://outer.test/app/; }
    location = /path { include web.conf; proxy_redirect / /app/; }
  requests: |
    302 GET / | Web-Status: 302 | Web-Header: Location: http://inner:8080/a?b
    302 GET / | Web-Status: 302 | Web-Header: Location: http://other.test/
    200 GET / | Web-Header: Refresh: 5; url=http://inner:8080/a
    relative: 302 GET /path | Web-Status: 302 | Web-Header: Location: /a

- name: pages
  ingresses:
    - {annotations: {custom-http-errors: "404", default-backend: pages}}
    - {paths: [Exact /spared web], annotations: {custom-http-errors: "404", default-backend: pages, disable-proxy-intercept-errors: "true"}}
    - {paths: [Exact /dead dead], annotations: {custom-http-errors: "502", default-backend: pages}}
    - {paths: [Exact /empty empty], annotations: {default-backend: pages}}
  nginx: |
    location @404 { set $code 404; include page.conf; }
    location @502 { set $code 502; include page.conf; }
    location / { include web.conf; set $ingress pages-0; set $service web; proxy_intercept_errors on; error_page 404 = @404; }
    location = /spared { include web.conf; error_page 404 = @404; }
    location = /dead { include path.conf; proxy_pass http://dead; set $ingress pages-2; set $service dead; error_page 502 = @502; }
    location = /empty {
      include path.conf; proxy_pass http://pages;
      proxy_set_header X-Code 503; proxy_set_header X-Format $http_accept; proxy_set_header X-Namespace shop;
      proxy_set_header X-Ingress-Name pages-3; proxy_set_header X-Service-Name empty; proxy_set_header X-Service-Port 80;
    }
  requests: |
    500 GET /a | Web-Status: 500
    404 GET /spared | Web-Status: 404
    page: 200 GET /a?b | Web-Status: 404 | Accept: text/html | Cookie: a=1
    page: 200 GET /dead | Accept: text/html
    empty: 200 GET /empty | Accept: text/html

- name: ranges
  ingresses:
    - {paths: [Exact /a web], annotations: {allowlist-source-range: "127.0.0.2/31, 127.0.0.9", denylist-source-range: 127.0.0.3}}
    - {paths: [Exact /b web], annotations: {whitelist-source-range: 127.0.0.2}}
    - {paths: [Exact /c web], annotations: {denylist-source-range: 127.0.0.2/31}}
  nginx: |
    location = /a { include web.conf; deny 127.0.0.3; allow 127.0.0.2/31; allow 127.0.0.9; deny all; }
    location = /b { include web.conf; allow 127.0.0.2; deny all; }
    location = /c { include web.conf; deny 127.0.0.2/31; }
  requests: |
    200 GET /a | from 127.0.0.2
    200 GET /a | from 127.0.0.9
    403 GET /a | from 127.0.0.3
    403 GET /a | X-Forwarded-For: 127.0.0.2
    200 GET /b | from 127.0.0.2
    403 GET /b
    200 GET /c
    403 GET /c | from 127.0.0.3

- name: limits
  ingresses:
    - {paths: [Exact /a web], annotations: {limit-rpm: "1", limit-burst-multiplier: "2", limit-allowlist: 127.0.0.2}}
    - {paths: [Exact /b web], annotations: {limit-rps: "1", limit-burst-multiplier: "1"}}
    - {paths: [Exact /c web], annotations: {limit-connections: "1", limit-whitelist: 127.0.0.2}}
  nginx_http: |
    map $remote_addr $limited { 127.0.0.2 ""; default $binary_remote_addr; }
    limit_req_zone $limited zone=a:1m rate=1r/m;
    limit_req_zone $binary_remote_addr zone=b:1m rate=1r/s;
    limit_conn_zone $limited zone=c:1m;
  nginx: |
    location = /a { include web.conf; limit_req zone=a burst=2 nodelay; }
    location = /b { include web.conf; limit_req zone=b burst=1 nodelay; }
    location = /c { include web.conf; limit_conn c 1; }
  requests: |
    200 GET /a
    200 GET /a
    last: 200 GET /a
    over: 503 GET /a
    200 GET /a | from 127.0.0.3
    200 GET /a | from 127.0.0.2
    200 GET /a | from 127.0.0.2
    200 GET /a | from 127.0.0.2
    200 GET /a | from 127.0.0.2
    200 GET /b
    last: 200 GET /b
    over: 503 GET /b
    0 GET /c | Web-Status: never
    over: 503 GET /c
    0 GET /c | Web-Status: never | from 127.0.0.2
    200 GET /c | from 127.0.0.2

- name: password
  ingresses:
    - {annotations: {auth-type: basic, auth-secret: users, auth-realm: Staff only}}
    - {paths: [Exact /map web], annotations: {auth-type: basic, auth-secret: user-map, auth-secret-type: auth-map}}
  nginx: |
    auth_basic_user_file users;
    location / { include web.conf; auth_basic "Staff only"; proxy_set_header Authorization ""; }
    location = /map { include web.conf; auth_basic ""; proxy_set_header Authorization ""; }
  requests: |
    401 GET /
    401 OPTIONS /
    401 GET / | Authorization: Basic YWxpOm5v
    401 GET / | Authorization: Basic !
    401 GET / | Authorization: Bearer a
    200 GET / | Authorization: Basic YWxpOnNlc2FtZQ==
    200 GET / | Authorization: basic YWxpOnNlc2FtZQ==
    200 GET /map | Authorization: Basic YWxpOnNlc2FtZQ==
    no-realm: 401 GET /map

- name: login
  ingresses: [{annotations: {auth-url: "http://login.shop.svc/check?a=1", auth-response-headers: "X-User, X-Groups"}}]
  nginx: |
    location = /_question { include question.conf; proxy_pass http://login/check?a=1; }
    location / {
      include web.conf; include ask.conf;
      auth_request_set $user $upstream_http_x_user; proxy_set_header X-User $user;
      auth_request_set $groups $upstream_http_x_groups; proxy_set_header X-Groups $groups;
    }
  requests: |
    200 GET /a?b=%2f | Cookie: a=1 | Authorization: Bearer a
    200 POST /a | body 100
    200 POST /a | chunks 100
    200 GET / | X-User: root | X-Groups: root | Login-Header: X-User: ali | Login-Header: X-Other: a
    200 GET / | Login-Status: 204 | Login-Header: Set-Cookie: a=1
    500 GET / | Login-Status: 302 | Login-Header: Location: /in
    500 GET / | Login-Status: 404
    underscore: 200 GET / | X_User: root
    refused: 401 GET / | Login-Status: 401 | Login-Header: WWW-Authenticate: Bearer
    refused: 403 GET / | Login-Status: 403
    error: 404 GET / | Web-Status: 404 | Login-Header: Set-Cookie: a=1

- name: sign-in
  ingresses:
    - annotations:
        auth-url: http://login.shop.svc/check
        auth-method: POST
        auth-signin: https://login.test/start
        auth-snippet: proxy_set_header X-Forwarded-Method $request_method;
    - paths: [Exact /own web]
      annotations: {auth-url: "http://login.shop.svc/check", auth-method: POST, auth-signin: "https://$host/start?rd=$escaped_request_uri"}
  nginx: |
    set_escape_uri $escaped_request_uri $request_uri;
    location = /_question {
      include question.conf; proxy_pass http://login/check; proxy_method POST;
      proxy_set_header X-Original-URI $request_uri; proxy_set_header X-Scheme $scheme;
      proxy_set_header X-Forwarded-Method $request_method;
    }
    location @start { add_header Set-Cookie $auth_cookie; return 302 https://login.test/start?rd=$scheme://$http_host$escaped_request_uri; }
    location @own { add_header Set-Cookie $auth_cookie; return 302 https://$host/start?rd=$escaped_request_uri; }
    location / { include web.conf; include ask.conf; error_page 401 = @start; }
    location = /own { include web.conf; include ask.conf; error_page 401 = @own; }
  requests: |
    200 GET /a
    302 GET /own?a=1&b=%2f | Login-Status: 401 | Login-Header: Set-Cookie: a=1
    added: 302 GET /a?b=1&c | Login-Status: 401

- name: certificates
  ingresses: [{tls: true, annotations: {auth-tls-secret: shop/authority, auth-tls-pass-certificate-to-upstream: "true"}}]
  nginx: |
    ssl_client_certificate authority.pem;
    ssl_verify_client on;
    location / { include web.conf; include certificate.conf; include to-https.conf; proxy_set_header ssl-client-cert $ssl_client_escaped_cert; }
  requests: |
    200 GET / | tls | certificate | ssl-client-subject-dn: CN=root
    308 GET /a
    refused: 400 GET / | tls
    refused: 400 GET / | tls | foreign-certificate

- name: page-for-certificates
  ingresses: [{tls: true, annotations: {auth-tls-secret: shop/authority, auth-tls-error-page: "https://help.test/certificates"}}]
  nginx: |
    ssl_client_certificate authority.pem;
    ssl_verify_client on;
    error_page 495 496 = https://help.test/certificates;
    location / { include web.conf; include certificate.conf; include to-https.conf; }
  requests: |
    200 GET / | tls | certificate
    302 GET /a?b | tls | ssl-client-verify: SUCCESS
    302 GET / | tls | foreign-certificate

- name: optional-certificates
  ingresses: [{tls: true, annotations: {auth-tls-secret: shop/authority, auth-tls-verify-client: optional}}]
  nginx: |
    ssl_client_certificate authority.pem;
    ssl_verify_client optional;
    location / { include web.conf; include certificate.conf; include to-https.conf; }
  requests: |
    200 GET / | tls | certificate
    200 GET / | tls | ssl-client-verify: SUCCESS

- name: cors
  ingresses: [{annotations: {enable-cors: "true"}}]
  nginx: location / { include web.conf; set $cors 1; set $cors_origin *; include cors.conf; }
  requests: |
    200 GET / | Origin: https://a.test
    preflight: 204 OPTIONS / | Origin: https://a.test | Access-Control-Request-Method: PUT
    no-origin: 200 GET /
    options: 204 OPTIONS /

- name: origins
  ingresses:
    - annotations:
        enable-cors: "true"
        cors-allow-origin: https://a.test, https://*.b.test:8443
        cors-allow-methods: GET, PUT
        cors-allow-headers: X-A, X-B
        cors-expose-headers: X-C
        cors-max-age: "60"
    - paths: [Exact /guarded web]
      annotations: {enable-cors: "true", cors-allow-origin: "https://a.test", cors-allow-credentials: "false", auth-type: basic, auth-secret: users, auth-realm: a}
  nginx: |
    location / {
      include web.conf;
      set $cors_methods "GET, PUT"; set $cors_headers "X-A, X-B"; set $cors_exposed X-C; set $cors_age 60;
      if ($http_origin ~* "(https://a\.test|https://[a-z0-9-]+\.b\.test:8443)$") { set $cors 1; }
      include cors.conf;
    }
    location = /guarded {
      include web.conf; auth_basic a; auth_basic_user_file users;
      set $cors_credentials "";
      if ($http_origin ~* https://a\.test$) { set $cors 1; }
      include cors.conf;
    }
  requests: |
    200 GET / | Origin: https://a.test
    200 GET / | Origin: https://x.b.test:8443
    404 GET / | Origin: https://a.test | Web-Status: 404 | Web-Header: Access-Control-Allow-Origin: *
    401 GET /guarded | Origin: https://a.test
    preflight: 204 OPTIONS / | Origin: https://a.test | Access-Control-Request-Method: PUT | Access-Control-Request-Headers: x-a
    preflight: 204 OPTIONS /guarded | Origin: https://a.test | Access-Control-Request-Method: PUT
    other: 200 GET /
    other: 200 GET / | Origin: https://x.b.test
    other: 200 GET / | Origin: https://x.y.b.test:8443
    other: 200 GET / | Origin: https://a.test.c.test
    other-preflight: 200 OPTIONS / | Origin: https://c.test | Access-Control-Request-Method: PUT
    pods-own: 200 GET / | Origin: https://c.test | Web-Header: Access-Control-Allow-Origin: *
