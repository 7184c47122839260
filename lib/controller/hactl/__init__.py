"""hactl, the operator's command-line tool."""
