options:
  network-latency-ms:
    type: int
    default: 60
    description: |
      The highest one-way network latency that you expect between the controllers, in milliseconds, 5 to 1000. If a
      leader is silent for 15 to 30 times this value, the other controllers elect another one. If the leader's process
      is killed, they do so at once, with any value. The members must receive each transaction within 15 times this
      value. So raise it if the network is slow or transactions are large. After a change, the units restart controllerd
      one by one.
  lease-seconds:
    type: int
    default: 5
    description: |
      How many seconds a lease lasts, 5 to 300. When a controller fails, another one takes over its workers after this
      time. Raise the value if machines sometimes pause for seconds. If `network-latency-ms` is above 60, leases also
      become longer: at 120, for example, a lease lasts at least 10 seconds. After a change, the units restart
      controllerd one by one.
  juju-mgmt-space:
    type: string
    default: ""
    description: |
      The name of the space in which agents dial the controllers: lower case letters, digits and single hyphens. The
      charm takes the subnets from the binding `management`, so bind it to the same space. If a controller has no
      address in the space, agents dial all its addresses. Clients always dial all addresses of all controllers. If this
      option is empty, you can set the space with `hactl controller-config juju-mgmt-space=`. Otherwise `hactl` refuses
      to change it.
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
      Host names at which clients reach the API, separated by commas. Each unit requests a certificate for these names
      and its own addresses from the authority of the relation `certificates`.
  api-root-ca:
    type: string
    default: ""
    description: |
      The certificates (PEM) above the authority of the relation `certificates`, up to the root, if that authority does
      not send them. Vault as an intermediate authority does not. To read a file: `juju config APP api-root-ca=@FILE`.
  metrics-port:
    type: int
    default: 17667
    description: |
      The port of the metrics for Prometheus, over HTTP and without a login. 0 switches the metrics off. By default,
      only programs on the unit's machine can read them. With the relation `metrics-endpoint`, the network of this
      relation can read them too.
  application-database-mib:
    type: int
    default: 1024
    description: |
      The size to which the database of each related application may grow, 1 to 5120 MiB. Voters and stand-bys keep all
      databases in memory. A change closes the applications' connections once, and their clients connect again.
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
      How many scheduled backups each unit keeps, 1 to 1000. The S3 bucket keeps the same number. Backups by the action
      `create-backup` are not counted, and never deleted.
  job-settings:
    type: string
    default: ""
    description: |
      The settings of jobs, as YAML: `{census: {url: "https://example.com", limit: 10}}`. A job gets each value as the
      text that you typed. A change applies from the next run, and restarts a job without a schedule. To read a file:
      `juju config APP job-settings=@FILE`.
  job-secrets:
    type: secret
    description: |
      A Juju secret with the secrets of jobs. Its key `census-token` is the secret `token` of the job `census`. Run
      `juju grant-secret` first, because a grant runs no hook. `juju update-secret` acts as a change of `job-settings`.
      After `juju remove-secret`, jobs keep the old values until you reset this option.
  lxd-url:
    type: string
    default: ""
    description: |
      The LXD server on which `hactl add-machine` starts containers: `https://HOST:PORT`. It also needs `lxd-credential`
      and `lxd-image`. While this option is empty, no container is created or deleted.
  lxd-credential:
    type: secret
    description: |
      A Juju secret with `client-cert` and `client-key`, which LXD trusts, and `server-cert`, which LXD must show. All
      are PEM. Run `juju grant-secret` first, because a grant runs no hook. `juju update-secret` needs no restart.
  lxd-project:
    type: string
    default: default
    description: |
      The LXD project of the containers. Its profile `default` gives them their disk, network and limits.
  lxd-image:
    type: string
    default: ""
    description: |
      The alias or fingerprint of the image for new containers. The image must be on the LXD server already. It needs
      systemd, and the same architecture and minor version of Python as the units.
