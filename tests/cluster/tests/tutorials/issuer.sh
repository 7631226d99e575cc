# shellcheck shell=bash
# Runs pebble in place of Let's Encrypt. Its name server resolves every name to the rented server.
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:203.0.113.1 \
    -addext basicConstraints=critical,CA:FALSE -keyout pebble.key -out pebble.crt 2>/dev/null
cat >pebble.json <<END
{"pebble": {"listenAddress": "203.0.113.1:14000", "managementListenAddress": "203.0.113.1:15000",
            "certificate": "pebble.crt", "privateKey": "pebble.key", "httpPort": 80, "tlsPort": 443}}
END
pebble-challtestsrv -dns01=127.0.0.1:8053 -management=127.0.0.1:8055 -http01= -https01= -tlsalpn01= \
    -defaultIPv4=203.0.113.7 -defaultIPv6= &
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver 127.0.0.1:8053 &
