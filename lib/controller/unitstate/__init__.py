"""The files in a unit's state directory that the charm, hactl and controllerd share."""
