"""The machines of units: their namespaces, disks and network."""
