"""The units' simulated machines: their namespaces, disks and network."""
