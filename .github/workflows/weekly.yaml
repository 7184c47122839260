# Runs `scripts/test -m release`, with one job for each environment. Also start this workflow by hand before a release.
name: Weekly

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions: {}

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
    outputs:
      environments: ${{ steps.list.outputs.environments }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # `machines` has a job of its own.
      - id: list
        shell: bash
        run: |
          names=$(pipx run tox list -m release --no-desc | jq -Rnc '[inputs] - ["machines"]')
          echo "environments=$names" >>"$GITHUB_OUTPUT"

  test:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        environment: ${{ fromJSON(needs.list.outputs.environments) }}
    runs-on: ubuntu-24.04
    # As in ci.yaml, the tests run on Debian 13, as root. The runner's conda supplies what Debian lacks.
    container:
      image: debian:13
      # In a cgroup namespace of its own, `soak` could not limit its members' memory.
      options: --privileged --init --cgroupns=host
      volumes:
        - /usr/share/miniconda:/usr/share/miniconda
    timeout-minutes: 180
    permissions:
      contents: read
    env:
      ENVIRONMENT: ${{ matrix.environment }}
      HA_CONTROLLER_SOAK_SECONDS: 600
      HA_CONTROLLER_MEMORY_SECONDS: 1200
      CREATE: /usr/share/miniconda/bin/conda create --yes --quiet --override-channels --channel conda-forge
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git mmdebstrap python3-apt python3-venv systemd tcl
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # Some tests take released versions from the history.
      - run: git config --system safe.directory "$GITHUB_WORKSPACE"
      - run: echo 0 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - name: Install the other Pythons for all users
        run: |
          for version in 3.12 3.14 3.15; do
            $CREATE --prefix "/opt/python$version" "python=$version"
            ln -s "/opt/python$version/bin/python$version" /usr/local/bin/
          done
      - run: scripts/setup
      - name: Install the programs that read the example's files for containers
        if: matrix.environment == 'deploy'
        run: |
          apt-get install -y --no-install-recommends buildah
          $CREATE --prefix /opt/containers docker-compose kubernetes-client kubernetes-server etcd
          echo /opt/containers/bin >>"$GITHUB_PATH"
          $CREATE --prefix /opt/python3.14t python-freethreading=3.14
          ln -s /opt/python3.14t/bin/python3.14t /usr/local/bin/
      - name: Install LXD
        if: matrix.environment == 'lxd'
        run: apt-get install -y --no-install-recommends curl dnsmasq-base lxd lxd-client squashfs-tools
      - run: scripts/test -e "$ENVIRONMENT"
      - name: Run the part of `machines` that needs an LXD without the snap
        if: matrix.environment == 'lxd'
        run: scripts/test -e machines -- -k test_recipe

  # These tests need an LXD that is prepared as in docs/how-to/lxd.md.
  machines:
    runs-on: ubuntu-24.04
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
      - name: Prepare LXD
        working-directory: ${{ runner.temp }}
        run: |
          lxc config set core.https_address 127.0.0.1:8443
          lxc project create machines -c restricted=true
          lxc profile device add default root disk path=/ pool=default --project machines
          lxc profile device add default eth0 nic network=lxdbr0 --project machines
          lxc image copy ubuntu:24.04 local: --alias noble --target-project machines
          openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:secp384r1 -nodes -days 1 \
            -subj /CN=ha-controller -keyout client.key -out client.crt
          lxc config trust add client.crt --restricted --projects machines
          sudo cp /var/snap/lxd/common/lxd/server.crt .
      - run: scripts/setup
      - run: >-
          sudo env HA_CONTROLLER_LXD_URL=https://127.0.0.1:8443 HA_CONTROLLER_LXD_PROJECT=machines
          HA_CONTROLLER_LXD_IMAGE=noble HA_CONTROLLER_LXD_CREDENTIAL="$RUNNER_TEMP"
          scripts/test -e machines -- -k "not test_recipe"
