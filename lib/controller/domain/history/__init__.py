"""The cluster's event history, for `hactl history`. Operations never wait for their event to be recorded."""
