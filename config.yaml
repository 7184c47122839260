options:
  network-latency-ms:
    type: int
    default: 60
    description: |
      The highest one-way network latency expected between controllers, in milliseconds (5 to 1000). If the leader is
      silent for 15 to 30 times this value, the other controllers elect a new one. If the leader's process is killed,
      they do so immediately, regardless of this value. Changing this option restarts controllerd on one unit at a
      time.
  lease-seconds:
    type: int
    default: 5
    description: |
      The lease duration in seconds (5 to 300). When a controller fails, another one takes over its workers after this
      time. Raise it if your machines sometimes pause. Setting `network-latency-ms` above 60 also lengthens leases: at
      120, for example, a lease lasts at least 10 seconds. Changing this option restarts controllerd on one unit at a
      time.
  history-hours:
    type: int
    default: 24
    description: |
      How many hours of data history each unit keeps (0 to 720), as far as its disk space allows. With it,
      `restore-database at=TIME` copies a database as it was at that time. The history contains deleted rows. Setting
      this option to 0 deletes it on every unit.
  juju-mgmt-space:
    type: string
    default: ""
    description: |
      The space that agents use to connect to the controllers. The name may contain lowercase letters, digits and single
      hyphens. The charm takes the subnets from the `management` binding, so bind that to the same space. If a
      controller has no address in the space, agents try all of its addresses. Clients always try every address of every
      controller. You can set the space with `hactl controller-config juju-mgmt-space=` only while this option is empty.
  log-level:
    type: string
    default: info
    description: |
      The minimum level of controllerd's log messages: debug, info, warning or error. View the log with
      `journalctl -u ha-controller`. Changing this option restarts controllerd on one unit at a time.
  pause-after-unit-refresh:
    type: string
    default: none
    description: |
      Pause a refresh after the `first` unit, after `all` units (each in turn) or after `none`, so that you can check
      the new version. To continue, run the `resume-refresh` action on the next unit.
  dqlite-port:
    type: int
    default: 17666
    description: |
      Port for connections between controllers. Set it at deployment; it cannot be changed later.
  api-port:
    type: int
    default: 17070
    description: |
      Port for the API. Set it at deployment; it cannot be changed later, because agents and clients know only this
      port.
  api-hostnames:
    type: string
    default: ""
    description: |
      Comma-separated hostnames that clients use to reach the API. Each unit requests a certificate for these names and
      its own addresses from the CA on the `certificates` relation.
  api-root-ca:
    type: string
    default: ""
    description: |
      The PEM certificate chain from the CA on the `certificates` relation up to the root. Only needed if the CA does
      not send the chain itself, as with Vault acting as an intermediate CA. To load it from a file, run
      `juju config APP api-root-ca=@FILE`.
  metrics-port:
    type: int
    default: 17667
    description: |
      Port for Prometheus metrics (plain HTTP, no authentication). Set to 0 to disable. By default, the metrics are only
      reachable from the unit's own machine. With a `metrics-endpoint` relation, they are also reachable from that
      relation's network.
  application-database-mib:
    type: int
    default: 1024
    description: |
      The maximum size of each related application's database, in MiB (1 to 5120). Voters and stand-bys keep all
      databases in memory. Changing this option closes the applications' connections once, and their clients reconnect.
  backup-schedule:
    type: string
    default: ""
    description: |
      When to back up all databases: `hourly`, or a UTC time such as `03:30` for a daily backup. Leave empty to disable
      scheduled backups. The unit that is the database leader makes the backup, even if Juju is down.
  backup-keep:
    type: int
    default: 7
    description: |
      The number of scheduled backups to keep on each unit and in the S3 bucket (1 to 1000). Backups made with the
      `create-backup` action don't count towards this limit and never expire.
  job-settings:
    type: string
    default: ""
    description: |
      Job settings in YAML, such as `{census: {url: "https://example.com", limit: 10}}`. Each value is taken exactly as
      written, and converted to the type of the job's default. Changes apply from the next run, and restart jobs that
      have no schedule. To load the settings from a file, run `juju config APP job-settings=@FILE`.
  job-secrets:
    type: secret
    description: |
      A Juju secret that contains the jobs' secrets. For example, the key `census-token` becomes the `token` secret of
      the `census` job. Run `juju grant-secret` before setting this option, because a grant does not trigger a hook.
      `juju update-secret` has the same effect as changing `job-settings`. After `juju remove-secret`, jobs keep the old
      values until you reset this option.
  lxd-url:
    type: string
    default: ""
    description: |
      The LXD server on which `hactl add-machine` starts containers, as `https://HOST:PORT`. Requires `lxd-credential`
      and `lxd-image`. While this option is empty, no containers are created or deleted.
  lxd-credential:
    type: secret
    description: |
      A Juju secret with three PEM values: `client-cert` and `client-key`, which LXD must trust, and `server-cert`,
      which LXD must present. Run `juju grant-secret` before setting this option, because a grant does not trigger a
      hook. `juju update-secret` takes effect without a restart.
  lxd-project:
    type: string
    default: default
    description: |
      The LXD project for the containers. Its `default` profile provides their disk, network and limits.
  lxd-image:
    type: string
    default: ""
    description: |
      The alias or fingerprint of the image for new containers. The image must already be on the LXD server, include
      systemd, and have the same architecture and Python minor version as the units.
