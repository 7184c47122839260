name: CI

on:
  push:
    branches: [main]
  pull_request:

# Each job names the permissions that it needs.
permissions: {}

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  lint:
    runs-on: ubuntu-24.04
    container: debian:12
    timeout-minutes: 20
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: scripts/setup
      - run: .venv/bin/tox -e lint,static,charmlint

  test:
    runs-on: ubuntu-24.04
    # All tests run on Debian 12, as root. They make network namespaces and mounts of their own.
    container:
      image: debian:12
      options: --privileged
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: scripts/test
      - if: failure()
        uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: test-log
          path: build/test.log

  pack:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: canonical/setup-lxd@8c6a87bfb56aa48f3fb9b830baa18562d8bfd4ee # v1
      - run: sudo snap install charmcraft --classic
      - run: scripts/pack
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: charm-${{ matrix.runner }}
          path: build/*.charm
          if-no-files-found: error

  juju:
    needs: pack
    strategy:
      fail-fast: false
      matrix:
        channel: [3.6/stable, 4.0/stable]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      actions: read
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
          fetch-depth: 0 # One test refreshes from the commit of the last release.
      - uses: canonical/setup-lxd@8c6a87bfb56aa48f3fb9b830baa18562d8bfd4ee # v1
      - name: Prepare LXD's networks
        run: |
          lxc network set lxdbr0 ipv6.address=none
          lxc network create second ipv6.address=none
      - name: Bootstrap Juju
        env:
          CHANNEL: ${{ matrix.channel }}
        run: |
          sudo snap install juju --channel "$CHANNEL"
          mkdir -p ~/.local/share/juju
          juju bootstrap localhost
      # pytest-operator looks for charmcraft, even when it is given a packed charm.
      - run: sudo snap install charmcraft --classic
      - name: Download the charm
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh run download "$GITHUB_RUN_ID" --name charm-ubuntu-24.04 --dir build
      - run: pipx install tox
      # The snap of Juju can read only files in the home directory.
      - run: CHARM_PATH=$(realpath build/*.charm) tox -e juju -- --basetemp "$HOME/pytest"

  terraform:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
    defaults:
      run:
        working-directory: terraform
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: sudo snap install terraform --classic
      - run: terraform fmt -check -recursive
      - run: terraform init -backend=false
      - run: terraform validate
      - run: terraform test
