"""A simulated cloud for the controller's compute provisioner."""
