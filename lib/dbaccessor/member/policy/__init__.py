"""Pure functions that decide what the node should do next. Start reading at `decide`."""
