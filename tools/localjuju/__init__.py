"""A Juju simulator that runs the units of a real charm on one machine, each on its own host.

localjuju is for development and experiments, and is not part of the charm. A command reaches a hook through these
modules:

- `localjuju.juju_command` implements Juju's commands, and `localjuju.cli` adds localjuju's own. Both send requests to
  the daemon through `localjuju.client`.
- `localjuju.server.daemon` and `localjuju.server.verbs` handle the requests and update `localjuju.state.model`.
- `localjuju.server.agent` runs one unit's hooks. `localjuju.state.events` decides which hook is next.
- `localjuju.server.hook_run` runs each hook in its own process.
- `localjuju.hooks.tools` implements the hook commands, which toolclient forwards to it.
- `localjuju.hooks.context` buffers the hook's writes and applies them if the hook exits with status 0.

Other entry points:

- `localjuju.versions` lists the differences between Juju 3.6 and Juju 4.0.
- `localjuju.models` starts additional models, each as a separate run.
- `localjuju.as_juju` runs charm development tools unmodified, and `localjuju.model_api` serves Juju's API to them.
- `localjuju.lxd` optionally uses LXD containers as hosts.

`localjuju.watcher`, `localjuju.init` and the daemon create the run's namespaces. `localjuju.hosts.host`,
`localjuju.hosts.pid1` and `localjuju.systemd.supervisor` create each unit's. If a run preloads packages,
`localjuju.forkserver` starts the hook and service processes, and `localjuju.forks` is its client.
"""
