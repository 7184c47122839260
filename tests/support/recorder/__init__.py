"""Runs one scenario on Juju or on localjuju, and records what a charm sees there.

- `recorder.story` defines the steps, and `recorder.player` runs them with the `juju` command.
- tests/support/charms/recorder is the charm, which writes a journal on each machine.
- `recorder.recordings` turns the journals into a reproducible recording, and compares two recordings.
"""
