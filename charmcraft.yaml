# charmcraft also reads metadata.yaml, config.yaml and actions.yaml, as if their keys were in this file.
type: charm
title: HA Controller
base: ubuntu@24.04
platforms:
  amd64:
  arm64:

parts:
  # The plugin copies src/ and lib/, with the templates and SQL files in them. `dispatch` runs src/charm.py with both
  # folders on PYTHONPATH. The charm and controllerd share one venv, and requirements.txt is the frozen set for both.
  ha-controller:
    plugin: python
    source: .
    python-requirements:
      - requirements.txt
    build-environment:
      # The plugin's default builds every package from source, which takes minutes and a Rust compiler.
      - PIP_NO_BINARY: ""
    # botocore describes every service of AWS in 30 MB. Backups need only S3.
    override-build: |
      craftctl default
      find "$CRAFT_PART_INSTALL"/venv/lib/*/site-packages/{botocore,boto3}/data -mindepth 1 -maxdepth 1 -type d \
        ! -name s3 -exec rm -r {} +
    prime:
      - -lib/*.egg-info
      - -venv/bin
      - -**/__pycache__

  # The plugin does not copy the icon, nor the licences of the charm and of its libraries.
  documents:
    plugin: dump
    source: .
    stage:
      - LICENSE
      - README.md
      - icon.svg
      - licenses

  # Ubuntu 24.04 has libdqlite 1.16.0, on which this project's tests never ran. So build a version on which they pass.
  dqlite:
    plugin: autotools
    source: https://github.com/canonical/dqlite.git
    source-type: git
    source-tag: v1.18.7
    source-depth: 1
    autotools-configure-parameters:
      - --prefix=/usr
      - --libdir=/usr/lib/${CRAFT_ARCH_TRIPLET_BUILD_FOR}
      - --disable-static
      - --disable-backtrace
    build-packages:
      - pkgconf
      - libuv1-dev
      - libsqlite3-dev
      - liblz4-dev
    stage-packages:
      - libuv1t64
    # Take only the two libraries that a machine does not have, or has in an old version. Without this filter, the charm
    # would also contain a libc, and a libc on LD_LIBRARY_PATH breaks the machine's own Python. Every Ubuntu has SQLite
    # and LZ4.
    stage:
      - usr/lib/*/libdqlite.so*
      - usr/lib/*/libuv.so*
    prime:
      - usr/lib/*/libdqlite.so.*
      - usr/lib/*/libuv.so.*
