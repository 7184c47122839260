# Juju, Charmhub and test tools read this file as it is. Keys that only charmcraft reads are in charmcraft.yaml.
name: ha-controller
display-name: HA Controller
summary: A highly available control plane on an embedded, replicated Dqlite database.
description: |
  A control plane that keeps running when machines fail. Each unit runs one controller, the controllerd daemon, with an
  embedded Dqlite node. The units form a cluster that survives the loss of any minority of its voters, so a three-unit
  cluster survives the loss of any one unit.

  The charm adds and removes cluster members and signs their certificates. It makes scheduled database backups, on the
  units and in S3, restarts one unit at a time during a refresh, and provides metrics and alert rules to Prometheus.
  Each related application gets its own API user and, on request, a database.

  Each unit uses its local-cloud address on the `db-cluster` binding. If it has several, the charm does not guess: the
  unit is blocked, and its status shows the `juju bind` command that fixes the problem.

  The charm is for developers who write control planes in Python: each worker runs on one controller at a time, and its
  data is replicated.
  This is alpha software, and does not replace Juju's own controller charm.
assumes:
  - juju >= 3.6
peers:
  db-cluster:
    interface: db-cluster
    description: The units exchange their addresses, state and certificates to form the cluster.
    optional: true
requires:
  certificates:
    interface: tls-certificates
    optional: true
    limit: 1
    description: A CA that signs the API certificate. Without this relation, the charm's own CA signs it.
  s3-credentials:
    interface: s3
    optional: true
    limit: 1
    description: An S3 bucket for copies of the backups, provided by the s3-integrator charm.
provides:
  controller:
    interface: controller
    optional: true
    description: Gives an application an API user and, on request, its own database.
  metrics-endpoint:
    interface: prometheus_scrape
    optional: true
    description: Provides every unit's metrics and the alert rules to Prometheus.
  cos-agent:
    interface: cos_agent
    optional: true
    description: Provides metrics, alert rules and a dashboard to a COS agent on each unit's machine.
storage:
  data:
    type: filesystem
    description: |
      Holds the unit's state directory. Without this storage, the data is kept on the machine's root disk and is deleted
      with the machine. Request it at deployment with `--storage data=<pool>,<size>`.
    # If the charm required this storage, a refresh would add one to each existing unit, and it would stay unused.
    multiple:
      range: 0-1
extra-bindings:
  # This binding has no relation. It sets the subnets of the management space, if the option juju-mgmt-space is set:
  # `juju bind controller management=<space>`.
  management:
