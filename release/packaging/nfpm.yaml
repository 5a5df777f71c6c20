# The .deb and .rpm packages. dist.sh sets VERSION and ARCH.
name: ticketing
arch: ${ARCH}
platform: linux
version: ${VERSION}
section: net
priority: optional
maintainer: The Ticketing authors <authors@example.org>
license: MIT
description: |
  Lock server with fair queues, leases and fencing tokens.
  Programs ask it for a key, wait their turn, and get the key alone for a
  bounded time. It runs as a single node or as a cluster.
rpm:
  buildhost: localhost # not the machine's name: builds are reproducible
  summary: Lock server with fair queues, leases and fencing tokens
recommends:
  - systemd
scripts:
  postinstall: release/packaging/postinstall.sh
  preremove: release/packaging/preremove.sh
  postremove: release/packaging/postremove.sh
contents:
  - src: dist/parts/linux_${ARCH}/ticketing
    dst: /usr/bin/ticketing
    expand: true
    file_info: {mode: 0755}
  - src: deploy/systemd/ticketing-check.sh
    dst: /usr/bin/ticketing-check
    file_info: {mode: 0755}
  - src: deploy/systemd/ticketing.service
    dst: /usr/lib/systemd/system/ticketing.service
    file_info: {mode: 0644}
  - src: deploy/systemd/ticketing.sysusers
    dst: /usr/lib/sysusers.d/ticketing.conf
    file_info: {mode: 0644}
  - dst: /etc/ticketing
    type: dir
    file_info: {mode: 0755}
  - src: deploy/systemd/ticketing.env
    dst: /etc/ticketing/ticketing.env
    type: config|noreplace
    file_info: {mode: 0640} # it may hold a secret; systemd reads it as root
  - src: dist/parts/ticketing.1.gz
    dst: /usr/share/man/man1/ticketing.1.gz
    file_info: {mode: 0644}
  - src: cmd/ticketing/completions/ticketing.bash
    dst: /usr/share/bash-completion/completions/ticketing
    file_info: {mode: 0644}
  - src: cmd/ticketing/completions/ticketing.fish
    dst: /usr/share/fish/vendor_completions.d/ticketing.fish
    file_info: {mode: 0644}
  - src: cmd/ticketing/completions/ticketing.zsh
    dst: /usr/share/zsh/vendor-completions/_ticketing
    packager: deb
    file_info: {mode: 0644}
  - src: cmd/ticketing/completions/ticketing.zsh
    dst: /usr/share/zsh/site-functions/_ticketing
    packager: rpm
    file_info: {mode: 0644}
  - src: dist/parts/pages
    dst: /usr/share/doc/ticketing
    type: tree
  - src: dist/parts/common/LICENSE
    dst: /usr/share/doc/ticketing/copyright
    file_info: {mode: 0644}
  - src: dist/parts/common/THIRD-PARTY-LICENSES
    dst: /usr/share/doc/ticketing/THIRD-PARTY-LICENSES
    file_info: {mode: 0644}
  - src: deploy/sysctl.conf
    dst: /usr/share/doc/ticketing/examples/sysctl.conf
    file_info: {mode: 0644}
  - src: deploy/nftables.conf
    dst: /usr/share/doc/ticketing/examples/nftables.conf
    file_info: {mode: 0644}
