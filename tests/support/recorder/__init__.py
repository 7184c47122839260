"""Plays one story on Juju or on localjuju, and records what a charm sees there.

- `recorder.story` has the steps. `recorder.player` carries them out with the command `juju`.
- tests/support/charms/recorder is the charm, which writes a journal on each machine.
- `recorder.recordings` makes a recording from the journals that is the same in every run, and compares two of them.
"""
