"""Plays the story on the controller that `juju` is logged in to, and writes the recording to a file."""

from __future__ import annotations

import argparse
import tempfile
from pathlib import Path

from recorder import player, recordings, story


def main() -> None:
    parser = argparse.ArgumentParser("python -m recorder", description=__doc__)
    parser.add_argument("file", type=Path)
    parser.add_argument("--localjuju", action="store_true", help="do not allow for Juju's delays")
    chosen = parser.parse_args()
    pace = player.LOCALJUJU if chosen.localjuju else player.JUJU
    with tempfile.TemporaryDirectory() as folder, player.new_model(Path(folder), pace) as playing:
        story.play(playing)
        chosen.file.write_text(recordings.render(recordings.make(playing.steps, playing.journals)))


main()
