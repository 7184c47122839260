name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

# Each job names the permissions that it needs.
permissions: {}

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # What a newcomer runs first, as an ordinary user, on the distribution's Python.
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # First without sudo, where Ubuntu refuses user namespaces.
      - run: setpriv --no-new-privs scripts/demo --quick
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends nftables
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .venv/bin/python -m localjuju.prerequisites
      - run: scripts/test --quick
      - run: scripts/demo --quick

  test:
    runs-on: ubuntu-24.04
    # All tests run on Debian 13, as root. They make network namespaces and mounts of their own.
    container:
      image: debian:13
      options: --privileged --init # Some tests orphan a process, which process 1 must reap.
      volumes:
        - /usr/share/miniconda:/usr/share/miniconda
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      # Some tests take released versions from the history.
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git systemd
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - run: git config --system safe.directory "$GITHUB_WORKSPACE"
      # The runner's kernel restricts the user namespaces that one test makes.
      - run: echo 0 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - name: Install the Python in .python-version for all users
        run: |
          version=$(cat .python-version)
          /usr/share/miniconda/bin/conda create --yes --quiet --override-channels --channel conda-forge \
            --prefix "/opt/python$version" "python=$version"
          ln -s "/opt/python$version/bin/python$version" /usr/local/bin/
      - run: scripts/test
      - if: failure()
        uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: test-log
          path: build/test.log

  # The oldest supported Python is that of Ubuntu 24.04.
  python312:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - run: sudo git config --system safe.directory "$GITHUB_WORKSPACE"
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: chmod o+x "$HOME" # Jobs run without privileges, and must reach the checkout.
      - run: scripts/test -e py312

  pack:
    strategy:
      matrix:
        base: ["24.04", "26.04"]
        architecture: [amd64, arm64]
    runs-on: ${{ matrix.architecture == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: canonical/setup-lxd@8c6a87bfb56aa48f3fb9b830baa18562d8bfd4ee # v1
        with:
          channel: 5.21/stable
      - run: sudo snap install charmcraft --classic
      - run: scripts/pack --base "$BASE"
        env:
          BASE: ubuntu@${{ matrix.base }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: charm-${{ matrix.base }}-${{ matrix.architecture }}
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # One test refreshes from the commit of the last release.
      - uses: canonical/setup-lxd@8c6a87bfb56aa48f3fb9b830baa18562d8bfd4ee # v1
        with:
          channel: 5.21/stable
      - name: Prepare LXD's networks
        run: |
          lxc network set lxdbr0 ipv6.address=none
          lxc network create second ipv6.address=none
          sudo iptables -I DOCKER-USER -i second -j ACCEPT # The runner's Docker drops forwarded packets.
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
        run: gh run download "$GITHUB_RUN_ID" --name charm-24.04-amd64 --dir build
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: sudo snap install terraform --classic
      - run: terraform fmt -check -recursive
      - run: terraform init -backend=false
      - run: terraform validate
      - run: terraform test

  wheel:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, machine: x86_64 }
          - { runner: ubuntu-24.04-arm, machine: aarch64 }
    runs-on: ${{ matrix.runner }}
    # The distribution that defines manylinux_2_28.
    container: almalinux:8
    timeout-minutes: 60
    permissions:
      contents: read
    defaults:
      run:
        shell: bash
    env:
      PYTHON: python3.12
      # The build fails if a library needs a newer glibc.
      AUDITWHEEL_PLAT: manylinux_2_28_${{ matrix.machine }}
      CC: gcc
    steps:
      # The default GCC 8 has no C23. PyPA's manylinux_2_28 image uses the same toolset.
      - run: |
          dnf install -y gcc-toolset-14-gcc git make python3.12
          echo /opt/rh/gcc-toolset-14/root/usr/bin >>"$GITHUB_PATH"
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: scripts/wheel
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: wheel-${{ matrix.machine }}
          path: build/dbaccessor-*
          if-no-files-found: error

  # twine's check, the functional tests on the wheel's SQLite, and a cluster on each Python.
  wheel-tests:
    needs: wheel
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, machine: x86_64 }
          - { runner: ubuntu-24.04-arm, machine: aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    permissions:
      actions: read
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Download the wheel
        env:
          GH_TOKEN: ${{ github.token }}
          MACHINE: ${{ matrix.machine }}
        run: gh run download "$GITHUB_RUN_ID" --name "wheel-$MACHINE" --dir build
      - run: scripts/setup
      - run: sudo env HA_CONTROLLER_WHEEL="$(realpath build/*.whl)" .venv/bin/tox -e wheel
      - name: Install Python 3.12 to 3.15 for all users
        run: |
          pipx install uv
          sudo env UV_PYTHON_INSTALL_DIR=/opt/pythons UV_PYTHON_BIN_DIR=/usr/local/bin \
            "$(command -v uv)" python install 3.12 3.13 3.14 3.14t 3.15
      - run: sudo env HA_CONTROLLER_WHEEL="$(realpath build/*.whl)" .venv/bin/tox -e deploy -- -k test_pythons

  # The charms go first: a revision in edge can be replaced, but a version on PyPI cannot. Each registry has its own job,
  # so that a rerun repeats no upload. The environment `release` needs the secret CHARMCRAFT_AUTH.
  charmhub:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [quick, test, python312, juju, terraform, wheel-tests]
    runs-on: ubuntu-24.04
    environment: release
    timeout-minutes: 30
    permissions:
      actions: read
    steps:
      - name: Download the wheels and the charms
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh run download "$GITHUB_RUN_ID" --repo "$GITHUB_REPOSITORY" --pattern 'wheel-*' --pattern 'charm-*'
      - name: Check that the tag is the version
        run: ls wheel-x86_64/dbaccessor-"${GITHUB_REF_NAME#v}"-*.whl
      - run: sudo snap install charmcraft --classic
      - name: Release the charms to latest/edge
        env:
          CHARMCRAFT_AUTH: ${{ secrets.CHARMCRAFT_AUTH }}
        run: for charm in charm-*/*.charm; do charmcraft upload "$charm" --release latest/edge; done

  # PyPI must name the environment `release` as a trusted publisher.
  pypi:
    needs: charmhub
    runs-on: ubuntu-24.04
    environment: release
    timeout-minutes: 30
    permissions:
      actions: read
      id-token: write
    steps:
      - name: Download the wheels and the sdist
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh run download "$GITHUB_RUN_ID" --repo "$GITHUB_REPOSITORY" --pattern 'wheel-*'
      # Each architecture builds the same sdist. It has the engine's sources, so it installs after mirrors have dropped them.
      - run: pipx run --spec 'twine>=6.1' twine upload --non-interactive --skip-existing wheel-*/*.whl wheel-x86_64/*.tar.gz
