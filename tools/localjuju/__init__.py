"""Stands in for Juju: runs the units of a real charm on one machine, each on a host of its own.

It is for development and trials, and is not part of the charm. These modules lead from a command to a hook:

- `localjuju.juju_command` has Juju's commands, and `localjuju.cli` adds localjuju's own. Both send them to the daemon
  through `localjuju.client`.
- `localjuju.server.daemon` and `localjuju.server.verbs` carry it out, and change `localjuju.state.model`.
- `localjuju.server.agent` runs the hooks of one unit. `localjuju.state.events` decides which hook is next.
- `localjuju.server.hook_run` runs one hook in a process of its own.
- `localjuju.hooks.tools` answers the hook's commands, which it gets from toolclient.
- `localjuju.hooks.context` collects the hook's writes, and applies them if the hook exits with 0.

`localjuju.versions` has the differences between Juju 3.6 and Juju 4.0.

`localjuju.models` starts further models, each as a run of its own.

`localjuju.as_juju` runs the tools of charm authors, unmodified: `localjuju.model_api` serves Juju's API to them.

`localjuju.lxd` has hosts that are LXD containers, for runs that ask for them.

`localjuju.watcher`, `localjuju.init` and the daemon create the namespaces of the run. `localjuju.hosts.host`,
`localjuju.hosts.pid1` and `localjuju.systemd.supervisor` create those of one unit. In a run that preloads packages,
`localjuju.forkserver` creates the processes of hooks and services, and `localjuju.forks` asks it to.
"""
