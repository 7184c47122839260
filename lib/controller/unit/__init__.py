"""What the charm, hactl and controllerd share on a unit: files in the state directory, and the control socket."""
