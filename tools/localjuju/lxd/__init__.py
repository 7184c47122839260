"""Makes each unit's host an LXD system container with systemd, where `--cloud lxd` asks for it.

- `image` makes the containers' image from the machine's own distribution. Only that needs a network.
- `server` runs LXD inside the run's namespaces, which have no route out. It ends with them.
- `container` is a host, as `localjuju.hosts.host` has them, for the agent and the commands.
"""
