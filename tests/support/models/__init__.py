"""Models and simulations: of Raft, of the replica, of Juju, and of many processes."""
