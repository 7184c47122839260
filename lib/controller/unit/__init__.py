"""Code shared by the charm, hactl and controllerd on a unit: files in the state directory, and the control socket."""
