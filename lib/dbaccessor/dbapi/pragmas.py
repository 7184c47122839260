"""Emulates per-connection pragmas in the client, because the leader's connections are pooled.

`dbaccessor.sql.statements` validates all other pragmas, and any that are sent from here.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from dbaccessor.dbapi.exceptions import NotSupportedError, ProgrammingError
from dbaccessor.sql import tokens
from dbaccessor.sql.rows import Rows

NO_ROWS: Final = Rows((), ())
# The connection implements these itself.
_SWITCHES: Final = ("case_sensitive_like", "foreign_keys", "query_only", "writable_schema")
# These act on the leader's connection that runs a transaction. Each transaction begins with those that are on.
_FOR_TRANSACTIONS: Final = ("defer_foreign_keys", "legacy_alter_table", "recursive_triggers", "secure_delete")
SETTINGS: Final = ("defer_foreign_keys", "foreign_keys", "secure_delete")
"""The connection's own settings whose tables `dbaccessor.sql.statements` accepts, as in `pragma_foreign_keys`."""
# These never change a result. Like SQLite when it cannot change a setting, they report the value in effect.
_TUNING: Final[dict[str, int | str]] = {
    **dict.fromkeys(("analysis_limit", "auto_vacuum", "cache_spill", "cell_size_check", "checkpoint_fullfsync"), 0),
    **dict.fromkeys(("fullfsync", "hard_heap_limit", "mmap_size", "read_uncommitted", "soft_heap_limit"), 0),
    **dict.fromkeys(("temp_store", "threads", "wal_autocheckpoint"), 0),
    "automatic_index": 1,
    "cache_size": -2000,
    "encoding": "UTF-8",
    "journal_mode": "wal",
    "journal_size_limit": -1,
    "page_size": 4096,
    "synchronous": 2,
    "trusted_schema": 1,
}
# Any other value for these would change results, or allow constraint violations.
_FIXED: Final[dict[str, int | str]] = {
    **dict.fromkeys(("count_changes", "empty_result_callbacks", "full_column_names", "ignore_check_constraints"), 0),
    "locking_mode": "normal",
    "reverse_unordered_selects": 0,
    "short_column_names": 1,
}
# Maintenance that the node does automatically, or that changes no result.
_MAINTENANCE: Final = {
    **dict.fromkeys(("incremental_vacuum", "optimize", "shrink_memory"), NO_ROWS),
    "wal_checkpoint": Rows(("busy", "log", "checkpointed"), ((0, 0, 0),)),
}
_RETURN_ROW_WHEN_SET: Final = (
    *("analysis_limit", "busy_timeout", "hard_heap_limit", "journal_mode", "journal_size_limit", "locking_mode"),
    *("mmap_size", "secure_delete", "soft_heap_limit", "threads", "wal_autocheckpoint"),
)
_NAMES: Final = {"busy_timeout", *_SWITCHES, *_FOR_TRANSACTIONS, *_TUNING, *_FIXED, *_MAINTENANCE}
_WORDS: Final = {"on": 1, "true": 1, "yes": 1, "off": 0, "false": 0, "no": 0}
_LEVELS: Final[dict[str, tuple[str, ...]]] = {
    "auto_vacuum": ("none", "full", "incremental"),
    "synchronous": ("off", "normal", "full", "extra"),
    "temp_store": ("default", "file", "memory"),
}
_VALUE: Final = r"((?:[-+] )?[\w.-]+)"
# SQLite ignores the schema of the foreign key pragmas.
_FORM: Final = re.compile(
    rf"pragma (?:main \. |temp \. (?=\w*foreign_keys))?(\w+)(?: = {_VALUE}| \( {_VALUE} \))?", re.ASCII
)


@dataclass(frozen=True)
class Pragma:
    """A parsed PRAGMA. `value` is None if it only queries the setting."""

    name: str
    value: str | None


def parse(sql: str) -> Pragma | None:
    """Return the pragma if the connection handles it itself, or else None. Raises Refused."""
    match = _FORM.fullmatch(" ".join(token.text for token in tokens.split(sql)[:9]).lower())
    if match is None or match[1] not in _NAMES:
        return None
    value = match[2] or match[3]
    return Pragma(match[1], value and value.replace(" ", ""))


class Settings:
    """A connection's pragma values. `foreign_keys` and `busy_timeout` belong to its session, and are mirrored here."""

    def __init__(self) -> None:
        self.values: dict[str, int | str] = dict.fromkeys(("busy_timeout", *_SWITCHES, *_FOR_TRANSACTIONS), 0)
        self.values["secure_delete"] = 2
        self._defaults = {name: self.values[name] for name in _FOR_TRANSACTIONS}
        self._is_read_only = False
        self.repeats_tuning = False
        """Whether a tuning pragma reports back the number that the program has set, as in SQLite."""

    def make_read_only(self) -> None:
        """Turn `query_only` on permanently."""
        self._is_read_only = True
        self.values["query_only"] = 1

    def apply(self, pragma: Pragma) -> Rows:
        """Apply a pragma and return SQLite's result. On ProgrammingError or NotSupportedError, nothing is changed."""
        name = pragma.name
        if name in _MAINTENANCE:
            return _MAINTENANCE[name]
        if name in _TUNING:
            if self.repeats_tuning and (number := _tuning_number(name, pragma.value or "")) is not None:
                self.values[name] = number
        elif pragma.value is not None and not (name == "query_only" and self._is_read_only):
            value = _parse_value(name, pragma.value)
            if name not in _FIXED:
                self.values[name] = value
            elif value != _FIXED[name]:
                raise NotSupportedError(
                    f"PRAGMA {name} is always {_FIXED[name]}, because all connections share the leader's SQLite"
                )
        if pragma.value is not None and name not in _RETURN_ROW_WHEN_SET:
            return NO_ROWS
        return Rows(("timeout" if name == "busy_timeout" else name,), (((_TUNING | _FIXED | self.values)[name],),))

    def unsent(self, sent: dict[str, int | str]) -> dict[str, int | str]:
        """Return the settings that a transaction still needs, given those in `sent`."""
        return {
            name: self.values[name] for name, value in (self._defaults | sent).items() if self.values[name] != value
        }

    def end_transaction(self) -> None:
        self.values["defer_foreign_keys"] = 0


def _tuning_number(name: str, text: str) -> int | None:
    if name in ("encoding", "journal_mode", "page_size"):  # Programs draw conclusions from these.
        return None
    if text in (levels := _LEVELS.get(name, ())):
        return levels.index(text)
    return int(text) if re.fullmatch(r"[-+]?[0-9]{1,18}", text) else _WORDS.get(text)


def _parse_value(name: str, text: str) -> int | str:
    is_number = re.fullmatch(r"([-+]?[0-9]{1,10})(\.[0-9]*)?", text)
    text = is_number[1] if is_number else text  # SQLite ignores a fraction too.
    if name == "locking_mode":
        return text
    if name == "busy_timeout":
        if not is_number:
            raise ProgrammingError(f"PRAGMA busy_timeout expects milliseconds, not {text}")
        return max(0, int(text))
    if (name, text) == ("secure_delete", "fast"):
        return 2
    if not is_number and text not in _WORDS:
        raise ProgrammingError(f"PRAGMA {name} expects ON or OFF, not {text}")
    return int(int(text) > 0) if is_number else _WORDS[text]
