"""What Juju's controller would store about a model, and the rules for changing it. No I/O."""
