"""Runs each unit's host as an LXD system container with systemd. Enabled by `--cloud lxd`.

- `image` builds the container image from the machine's own distribution. This is the only step that needs a network.
- `server` runs LXD inside the run's namespaces, which have no route to the outside. LXD stops with the run.
- `container` implements the `localjuju.hosts.host` interface for the agent and the commands.
"""
