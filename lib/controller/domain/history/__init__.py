"""What has happened in the cluster, for `hactl history`. No event waits for its record."""
