# charmcraft makes the charm's metadata.yaml, config.yaml and actions.yaml from this file. Charmhub's listing check
# reads only this one.
type: charm
name: ha-controller
title: HA Controller
summary: A highly available control plane on an embedded, replicated Dqlite database.
description: |
  A control plane that continues when machines fail. Every unit runs one controller, the program controllerd, which has
  a Dqlite node inside. The units form one cluster, which survives the loss of any minority of its voters. With three
  units, it survives the loss of any one.

  The charm adds units to the cluster and removes them, and signs their certificates. It makes scheduled backups of the
  database, on the units and in S3. A refresh restarts one unit after the other. Prometheus gets metrics and alert
  rules. Each related application gets its own user for the API.

  Each unit uses its local-cloud address on the binding `db-cluster`. If there are several such addresses, the charm
  does not guess: the unit is blocked, and its status names the `juju bind` command that solves this.

  For developers of control planes in Python: a worker runs on one controller at a time, and its data is replicated.
  This is alpha software, and does not replace Juju's own controller charm.
base: ubuntu@24.04
platforms:
  amd64:
  arm64:

assumes:
  - juju >= 3.6
peers:
  db-cluster:
    interface: db-cluster
    optional: true
requires:
  certificates:
    interface: tls-certificates
    optional: true
    limit: 1
    description: An authority that signs the API's certificate. Without it, the charm's own authority does so.
  s3-credentials:
    interface: s3
    optional: true
    limit: 1
    description: A bucket for copies of the backups. The charm s3-integrator provides it.
provides:
  controller:
    interface: controller
    optional: true
    description: An application gets the API's addresses, the authorities to trust, and a user of its own.
  metrics-endpoint:
    interface: prometheus_scrape
    optional: true
    description: Prometheus gets the metrics of every unit, and the alert rules.
  cos-agent:
    interface: cos_agent
    optional: true
    description: An agent on each unit's machine collects the metrics, and forwards alert rules and a dashboard.
storage:
  data:
    type: filesystem
    description: |
      Where a unit keeps its state directory. Without this storage, the data is on the root disk of the unit's machine,
      and is deleted with this machine. Ask for the storage when you deploy: `--storage data=<pool>,<size>`.
    # If the charm required this storage, a refresh would add one to each existing unit, and it would stay unused.
    multiple:
      range: 0-1
extra-bindings:
  # This binding has no relation. It sets the subnets of the management space, if the option juju-mgmt-space is set:
  # `juju bind controller management=<space>`.
  management:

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

  # The plugin does not copy the icon, nor the licences of the charm and of the two libraries below.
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

config:
  options:
    network-latency-ms:
      type: int
      default: 60
      description: |
        The highest one-way network latency that you expect between the controllers, in milliseconds, 5 to 1000. If a
        leader is silent for 15 to 30 times this value, the other controllers elect another one. If the leader's process
        is killed, they do so at once, with any value. The members must receive each transaction within 15 times this
        value. So raise it if the network is slow or transactions are large. After a change, the units restart
        controllerd one by one.
    lease-seconds:
      type: int
      default: 5
      description: |
        How many seconds a lease lasts, 5 to 300. When a controller dies, another one takes over its workers after this
        time. Raise the value if machines sometimes pause for seconds. If `network-latency-ms` is above 60, leases also
        become longer: at 120, for example, a lease lasts at least 10 seconds. After a change, the units restart
        controllerd one by one.
    juju-mgmt-space:
      type: string
      default: ""
      description: |
        The name of the space in which agents dial the controllers: lower case letters, digits and single hyphens. The
        charm takes the subnets from the binding `management`, so bind it to the same space. If a controller has no
        address in the space, agents dial all its addresses. Clients always dial all addresses of all controllers. If
        this option is empty, you can set the space with `hactl controller-config juju-mgmt-space=`. Otherwise `hactl`
        refuses to change it.
    log-level:
      type: string
      default: info
      description: |
        The lowest level of messages that controllerd logs: debug, info, warning or error. `journalctl -u ha-controller`
        shows the log. After a change, the units restart controllerd one by one.
    pause-after-unit-refresh:
      type: string
      default: none
      description: |
        After which units a refresh pauses, so that you can see how the new version works: `none`, `first` or `all`. The
        next unit restarts when you run the action `resume-refresh` on it.
    dqlite-port:
      type: int
      default: 17666
      description: |
        The port at which the controllers connect to each other. Set it when you deploy, because it cannot change later.
    api-port:
      type: int
      default: 17070
      description: |
        The port of the API. Set it when you deploy. It cannot change later, because agents and clients know only this
        port.
    api-hostnames:
      type: string
      default: ""
      description: |
        Host names at which clients reach the API, separated by commas. Each unit asks the authority of the relation
        `certificates` for them, beside its addresses.
    api-root-ca:
      type: string
      default: ""
      description: |
        The certificates (PEM) above the authority of the relation `certificates`, up to the root, if that authority
        does not send them. Vault as an intermediate authority does not. To read a file: `juju config APP
        api-root-ca=@FILE`.
    metrics-port:
      type: int
      default: 17667
      description: |
        The port of the metrics for Prometheus, over HTTP and without a login. 0 switches the metrics off. By default,
        only programs on the unit's machine can read them. With the relation `metrics-endpoint`, the network of this
        relation can read them too.
    backup-schedule:
      type: string
      default: ""
      description: |
        When to make a backup of all databases: `hourly`, or the time of a daily backup in UTC, such as `03:30`. Empty
        means never. The unit whose node leads the database makes the backup, even while Juju is down.
    backup-keep:
      type: int
      default: 7
      description: |
        How many scheduled backups each unit keeps, 1 to 1000. The S3 bucket keeps the same number. Backups by the
        action `create-backup` are not counted, and never deleted.
    job-settings:
      type: string
      default: ""
      description: |
        The settings of jobs, as YAML: `{census: {url: "https://example.com", limit: 10}}`. A job gets each value as the
        text that you typed. A change restarts the job. To read a file: `juju config APP job-settings=@FILE`.
    job-secrets:
      type: secret
      description: |
        A Juju secret with the secrets of jobs. Its key `census-token` is the secret `token` of the job `census`. Run
        `juju grant-secret` first, because a grant runs no hook. `juju update-secret` restarts the jobs that it affects.

actions:
  get-cluster:
    description: |
      Show the cluster as this unit's controllerd sees it: its health, leader and members, and how many voters it can
      lose. For programs, the result `json` has the same document as `hactl status --format json`.
    params:
      json:
        type: boolean
        default: true
        description: Whether to add the result `json`.
    additionalProperties: false
  switchover:
    description: |
      If this unit leads the database, hand the leadership to another unit. Do this before you work on this unit's
      machine. Writes stop for a moment. The action is refused while a member does not answer, and while the cluster
      needs this unit for its quorum. With `to`, you can run it on any unit.
    params:
      to:
        type: string
        default: ""
        description: The unit that is to lead, such as controller/2. It must be a voter.
    additionalProperties: false
  pre-refresh-check:
    description: |
      Check whether you can refresh all units now and the cluster keeps serving. If not, the action fails, and lists all
      reasons. It changes nothing.
    additionalProperties: false
  resume-refresh:
    description: |
      Let this unit restart with the new code. Use this when a refresh pauses before this unit, because the option
      `pause-after-unit-refresh` is set. The unit's status then says that it waits.
    additionalProperties: false
  rotate-certificates:
    description: |
      Make a new certificate authority, which signs new certificates for all units. The old certificates work until all
      units have new ones. Run the action on the leader: controller/leader.
    additionalProperties: false
  list-users:
    description: |
      List the users who can log in to the controllers, with their access. For programs, the result `json` has the same
      list.
    additionalProperties: false
  add-user:
    description: |
      Add a user who can log in to the controllers. With a secret string, the user then sets a password
      (`hactl register`). The action writes this string to a file on this unit, as `get-client-config` does.
    params:
      user:
        type: string
        description: The new user's name.
      superuser:
        type: boolean
        default: false
        description: Whether the user may also change settings and read metrics.
    required: [user]
    additionalProperties: false
  disable-user:
    description: |
      Do not let this user log in until you run `enable-user`. The user's open connections end within seconds.
    params:
      user:
        type: string
        description: The user's name.
    required: [user]
    additionalProperties: false
  enable-user:
    description: |
      Let a disabled user log in again, with the same password.
    params:
      user:
        type: string
        description: The user's name.
    required: [user]
    additionalProperties: false
  remove-user:
    description: |
      Remove a user for good. The user's open connections end within seconds.
    params:
      user:
        type: string
        description: The user's name.
    required: [user]
    additionalProperties: false
  get-client-config:
    description: |
      Make a string with which a user sets a password: the user gives it to `hactl register`. It works once, within a
      day. The string is a secret, so the action writes it to a file on this unit that only root can read. The output
      names the file. Earlier strings of this user stop working.
    params:
      user:
        type: string
        default: admin
        description: The user who will set a password.
    additionalProperties: false
  rebuild-cluster:
    description: |
      Make this unit's node the only member of the cluster. Use this when the quorum is lost for good and more than one
      unit is left. The other running units move their data to aside/ and join again. Writes that only a silent unit has
      stored are lost. So first run `get-cluster` on the units, and try to start the silent ones. The action is refused
      if any controller has a leader, if this unit's node was not a voter, or if another unit that answers has a newer
      log.
    params:
      force:
        type: boolean
        default: false
        description: |
          Confirms that the silent units are off and stay off. Without `force`, the action is refused if the silent
          units could be a quorum that this unit cannot reach.
    additionalProperties: false
  stop-service:
    description: |
      Stop this unit's controllerd for maintenance. It stays stopped, even after a hook or a reboot, until you run
      `start-service`. To stop several units, name them all. If half of the voters or more are stopped, nothing can be
      written. The result `careful` says so.
    additionalProperties: false
  start-service:
    description: |
      Start this unit's controllerd again after `stop-service`.
    additionalProperties: false
  create-backup:
    description: |
      Save all databases of the running cluster in one checked file on this unit. If the charm has an S3 bucket
      (`s3-credentials`), copy the file there too, and verify the copy.
    additionalProperties: false
  list-backups:
    description: |
      List the backups on this unit and in the S3 bucket, the newest first, and at most 300. For programs, the result
      `json` has the same list.
    additionalProperties: false
  restore-backup:
    description: |
      Replace the data of the whole cluster by the data of a backup. Without `apply`, the action only says what it would
      do and what would be lost. Run it on one unit. The other units join again by themselves. Each unit keeps its old
      data under aside/.
    params:
      file:
        type: string
        description: |
          The backup: its name in `list-backups`, or the path of a file on this unit. To copy a file there:
          juju scp FILE controller/0:/tmp/
      apply:
        type: string
        default: ""
        description: Apply the change. The value must be the name of this unit, so that only one unit does it.
      new-cluster:
        type: boolean
        default: false
        description: |
          Restore the backup even if it was made by another cluster, for example by one that no longer exists.
    required: [file]
    additionalProperties: false
  recover-cluster:
    description: |
      Continue the cluster with the data of this unit, even if its node cannot start. Use this when the quorum is lost
      for good. Without `apply`, the action only says what it would do and what would be lost. The other units move
      their data to aside/ and join again by themselves. The action is refused while another unit has a leader or newer
      data.
    params:
      apply:
        type: string
        default: ""
        description: Apply the change. The value must be the name of this unit, so that only one unit does it.
      from:
        type: string
        default: ""
        description: |
          Use other data on this unit: the paths of one or more directories, separated by spaces. Examples are a folder
          under /var/lib/ha-controller/aside/, and a copy from another unit. The action takes the newest data. By
          default, it takes the unit's own.
      salvage:
        type: boolean
        default: false
        description: Use damaged data, and keep what can still be read.
      force:
        type: boolean
        default: false
        description: Recover even if another unit has a leader or newer data. That unit's newer data is then lost.
    additionalProperties: false
  install-workers:
    description: |
      Install your jobs or manifolds on all units, also on those that you add later. Give `juju run` the option
      `--wait 10m`. Jobs restart no unit. Manifolds run as root, and the units restart one by one. If a manifold fails
      on the first unit, that unit goes back to the old packages, and the action fails with the reason.
    params:
      file:
        type: string
        description: |
          The path on this unit of a wheel, or of a tar or zip file of wheels. All wheels together may have 32 MiB. To
          copy a file there: juju scp FILE controller/0:/tmp/
    required: [file]
    additionalProperties: false
  list-workers:
    description: |
      List the installed packages of workers, and say which units run them.
    additionalProperties: false
  remove-workers:
    description: |
      Remove packages of workers from all units. For manifolds, the units restart one by one. The workers' tables stay.
    params:
      names:
        type: string
        description: The packages that `list-workers` names, separated by spaces.
    required: [names]
    additionalProperties: false
  list-jobs:
    description: |
      List the jobs, each with its state, its unit, its last success and failure, and its next run.
    params:
      name:
        type: string
        default: ""
        description: List only this job.
    additionalProperties: false
  pause-job:
    description: |
      Stop a job, and start it no more until `resume-job`.
    params:
      name:
        type: string
        description: The job, as `list-jobs` names it.
      model:
        type: string
        default: ""
        description: For a job that runs for each model, the name of one model.
    required: [name]
    additionalProperties: false
  resume-job:
    description: |
      Let a paused job run again.
    params:
      name:
        type: string
        description: The job, as `list-jobs` names it.
      model:
        type: string
        default: ""
        description: For a job that runs for each model, the name of one model.
    required: [name]
    additionalProperties: false
  run-job:
    description: |
      Start a run of a job now. The action does not wait for the run: `list-jobs` shows how it ends.
    params:
      name:
        type: string
        description: The job, as `list-jobs` names it.
      model:
        type: string
        default: ""
        description: For a job that runs for each model, the name of one model.
    required: [name]
    additionalProperties: false
  move-job:
    description: |
      Move a job to another unit.
    params:
      name:
        type: string
        description: The job, as `list-jobs` names it.
      model:
        type: string
        default: ""
        description: For a job that runs for each model, the name of one model.
      to:
        type: string
        default: ""
        description: The unit that is to run the job, such as controller/2. By default, any other unit.
    required: [name]
    additionalProperties: false
