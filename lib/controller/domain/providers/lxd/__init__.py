"""The `lxd` provider, which runs each machine in a container."""
