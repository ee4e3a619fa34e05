# Packages for Debian and for Red Hat and its relatives. "make dist" sets VERSION, ARCH and MAINTAINER (from the last commit).
name: dht
version: ${VERSION}
arch: ${ARCH}
maintainer: ${MAINTAINER}
description: |
  sharded, replicated key-value store with an HTTP API
  Any node serves any key. Reads and writes are linearizable per key, and a
  write is acknowledged once all in-sync replicas have it.
section: database
license: MIT
contents:
  - src: dist/dht-linux-${ARCH}
    dst: /usr/bin/dht
    expand: true
    file_info: {mode: 0755}
  - {src: deploy/dht.service, dst: /usr/lib/systemd/system/dht.service, file_info: {mode: 0644}}
  - {src: deploy/dht.env, dst: /etc/dht/dht.env, type: config|noreplace, file_info: {mode: 0640}}
  - {src: deploy/dht-backup.service, dst: /usr/lib/systemd/system/dht-backup.service, file_info: {mode: 0644}}
  - {src: deploy/backup.env, dst: /etc/dht/backup.env, type: config|noreplace, file_info: {mode: 0600}}
  - {src: deploy/completions/dht.bash, dst: /usr/share/bash-completion/completions/dht, file_info: {mode: 0644}}
  - {src: deploy/completions/dht.fish, dst: /usr/share/fish/vendor_completions.d/dht.fish, file_info: {mode: 0644}}
  - {src: deploy/completions/_dht, dst: /usr/share/zsh/vendor-completions/_dht, file_info: {mode: 0644}}
  - {src: dist/dht.1.gz, dst: /usr/share/man/man1/dht.1.gz, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/doc/dht/copyright, file_info: {mode: 0644}}
overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [shadow-utils, systemd]}
rpm: {buildhost: localhost} # a fixed host name keeps the build reproducible
scripts:
  preinstall: deploy/preinstall.sh
  postinstall: deploy/postinstall.sh
  preremove: deploy/preremove.sh
  postremove: deploy/postremove.sh
