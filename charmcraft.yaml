# charmcraft also reads metadata.yaml, config.yaml and actions.yaml, as if their keys were in this file.
type: charm
title: HA Controller
platforms:
  ubuntu@24.04:amd64:
  ubuntu@24.04:arm64:
  ubuntu@26.04:amd64:
  ubuntu@26.04:arm64:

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
    # A checkout may hold an engine that was built for another machine. The other files are for the library's wheel.
    stage:
      - -lib/dbaccessor/dqlite/libdqlite.so.0*
      - -lib/LICENSE*  # Here these two are dangling links, which only a wildcard matches.
      - -lib/licenses*
      - -lib/pyproject.toml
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
      - engine/licenses

  # The same recipe as for the wheel and the tests. A charm has no fallback: without the pinned sources, packing fails.
  engine:
    plugin: nil
    source: .
    build-packages:
      - gcc
      - libc6-dev
      - make
      - python3
    override-build: /usr/bin/python3 -m engine "$CRAFT_PART_INSTALL/lib"
