"""The parts that `controller.daemon` assembles: the tables of manifolds, the control socket, health and metrics."""
