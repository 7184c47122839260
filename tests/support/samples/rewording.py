"""Rewords the whole catalogue of problems, to show that nothing depends on its wording."""

import dataclasses
import re

from dbaccessor.problems import phrases
from dbaccessor.problems.catalogue import Code


def reword(template):
    """Replace all words and punctuation, but keep the parameters and the optional parts."""
    return re.sub(r"(\{\w*\}|\[\w+\?|[|\]])|[^{\[|\]]+", lambda part: part[1] or "blah", template)


def reword_everything(monkeypatch):
    for entry in Code:
        monkeypatch.setattr(entry, "text", reword(entry.text))
        monkeypatch.setattr(entry, "remedy", reword(entry.remedy))
    for mode_phrases in (phrases.CHARM, phrases.IN_PROCESS, phrases.STANDALONE):
        for name, text in dataclasses.asdict(mode_phrases).items():
            monkeypatch.setitem(vars(mode_phrases), name, reword(text))
