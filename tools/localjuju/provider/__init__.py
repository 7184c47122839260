"""A cloud beside the model, for the controller's compute provisioner."""
