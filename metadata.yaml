# Juju, Charmhub and test tools read this file as it is. Keys that only charmcraft reads are in charmcraft.yaml.
name: ha-controller
display-name: HA Controller
summary: A highly available control plane on an embedded, replicated Dqlite database.
description: |
  A control plane that continues when machines fail. Every unit runs one controller, the program controllerd, which has
  a Dqlite node inside. The units form one cluster, which survives the loss of any minority of its voters. With three
  units, it survives the loss of any one.

  The charm adds units to the cluster and removes them, and signs their certificates. It makes scheduled backups of the
  database, on the units and in S3. A refresh restarts one unit after the other. Prometheus gets metrics and alert
  rules. Each related application gets its own user for the API, and a database if it asks for one.

  Each unit uses its local-cloud address on the binding `db-cluster`. If there are several such addresses, the charm
  does not guess: the unit is blocked, and its status names the `juju bind` command that solves this.

  For developers of control planes in Python: a worker runs on one controller at a time, and its data is replicated.
  This is alpha software, and does not replace Juju's own controller charm.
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
    description: An application gets a user for the API, and a database of its own if it asks for one.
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
