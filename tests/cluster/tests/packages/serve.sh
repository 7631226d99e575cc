#!/bin/sh
# Answers one HTTP request on the standard input with a file of /srv/apt.
read -r _ path _
while read -r line && [ ${#line} -gt 1 ]; do :; done
if [ -f "/srv/apt$path" ]; then
    printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %s\r\n\r\n' "$(stat -c %s "/srv/apt$path")"
    cat "/srv/apt$path"
else
    printf 'HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n'
fi
