"""The ways in which a build of the engine fails."""


class BuildError(Exception):
    """The build has failed. The message says what is wrong, and what to do."""


class Unavailable(BuildError):
    """A compiler or a source cannot be had, so the caller may fall back to the machine's libdqlite."""
