"""The problems that a status can report, and how they are shown. Pure."""
