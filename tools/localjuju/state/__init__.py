"""The model state that Juju's controller would store, and the rules for changing it. No I/O."""
