"""The provider `lxd`, which runs each machine in a container."""
