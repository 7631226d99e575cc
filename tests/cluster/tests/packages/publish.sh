#!/bin/sh
# Makes /srv/apt a repository that has only the release $1: the packages in /root, under that number.
# $2 is a command that changes their unpacked files. The caller signs the Release file that this prints.
set -e
rm -rf /srv/apt /srv/trees
mkdir -p /srv/apt /srv/trees
cd /srv/trees
for file in /root/*.deb; do
    name=$(dpkg-deb --field "$file" Package)
    dpkg-deb --raw-extract "$file" "$name"
    built=$(dpkg-deb --field "$file" Version)
    sed -i "s/$built/$1+1.a/g" "$name/DEBIAN/control"
done
sh -ec "$2"
for name in *; do
    file=/srv/apt/$name.deb
    dpkg-deb -Znone --build "$name" "$file" >&2
    dpkg-deb --field "$file"
    printf 'Filename: ./%s.deb\nSize: %s\nSHA256: %.64s\n\n' "$name" "$(stat -c %s "$file")" "$(sha256sum "$file")"
done >/srv/apt/Packages
cd /srv/apt
rm -r /srv/trees
printf 'Date: %s\nNotAutomatic: yes\nSHA256:\n %.64s %s Packages\n' \
    "$(date -Ru)" "$(sha256sum Packages)" "$(stat -c %s Packages)"
