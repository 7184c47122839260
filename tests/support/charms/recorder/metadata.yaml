name: recorder
summary: Records its hooks, their environment and the answers of the hook commands.
description: The package tests/support/recorder deploys it on Juju and on localjuju, and compares the recordings.
peers:
  peers: {interface: recorder-peers}
provides:
  out: {interface: recorder}
requires:
  in: {interface: recorder}
storage:
  data: {type: filesystem, multiple: {range: 0-1}}
