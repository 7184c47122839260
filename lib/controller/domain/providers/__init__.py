"""The clouds that start and stop instances for machines."""
