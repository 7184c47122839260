"""A job's definition: the schedule, schema, settings and limits that its author declared.

controllerd stores definitions as JSON, which other versions also read, so field names must not change.
"""

from __future__ import annotations

import contextlib
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from controller.jobs import setting_text

GROUP: Final = "ha_controller.jobs"  # A wheel lists its jobs as entry points of this group.
DEFAULT_MEMORY_MIB: Final = 1024
DEFAULT_RETRY_DELAY_SECONDS: Final = 10.0

Setting = str | int | float | bool

_KEY: Final = re.compile(r"[a-z][a-z0-9]*([-_][a-z0-9]+)*")
_TRUE_WORDS: Final = ("true", "yes", "on", "1")
_FALSE_WORDS: Final = ("false", "no", "off", "0")
_MIN_MEMORY_MIB: Final = 32
_MAX_RETRIES: Final = 100
_DAY_SECONDS: Final = 86400
_MAX_SECONDS: Final = 10 * 366 * _DAY_SECONDS


@dataclass(frozen=True)
class Definition:
    """The arguments of the `job` decorator. The constructor raises ValueError if they are invalid or inconsistent.

    `patches` has the file name and the SQL of each schema patch. `settings` maps each key to its default, or to None if
    the operator must set it. `secrets` are further keys, which have no default and are never shown.
    """

    every_seconds: int | None = None
    cron: str | None = None
    timezone: str = "UTC"
    per_model: bool = False
    patches: tuple[tuple[str, str], ...] = ()
    settings: dict[str, Setting | None] = field(default_factory=dict)
    secrets: tuple[str, ...] = ()
    timeout_seconds: float | None = None
    memory_mib: int = DEFAULT_MEMORY_MIB
    retries: int = 0
    retry_delay_seconds: float = DEFAULT_RETRY_DELAY_SECONDS

    def __post_init__(self) -> None:
        if self.every_seconds is not None and self.cron is not None:
            raise ValueError("a job can have `every` or `cron`, but not both")
        if self.every_seconds is not None and not 1 <= self.every_seconds <= _MAX_SECONDS:
            raise ValueError("`every` must be between one second and ten years")
        if self.timezone != "UTC" and self.cron is None:
            raise ValueError("`timezone` applies only to `cron`")
        if self.timeout_seconds is not None and not self.is_scheduled:
            raise ValueError("`timeout` needs `every` or `cron`: any other job runs until it is stopped")
        if self.timeout_seconds is not None and not 0 < self.timeout_seconds <= _MAX_SECONDS:
            raise ValueError("`timeout` must be greater than 0 and at most ten years")
        if type(self.memory_mib) is not int or self.memory_mib < _MIN_MEMORY_MIB:
            raise ValueError(f"`memory_mib` must be a whole number of at least {_MIN_MEMORY_MIB}")
        self._check_retries()
        self._check_settings()

    def _check_retries(self) -> None:
        if type(self.retries) is not int or not 0 <= self.retries <= _MAX_RETRIES:
            raise ValueError(f"`retries` must be a whole number from 0 to {_MAX_RETRIES}")
        if self.retries and not self.is_scheduled:
            raise ValueError("`retries` needs `every` or `cron`: any other job is always restarted")
        if not 1 <= self.retry_delay_seconds <= _DAY_SECONDS:
            raise ValueError("`retry_delay` must be between one second and one day")

    def _check_settings(self) -> None:
        spellings = [hyphenated(key) for key in self.keys]
        for key in self.keys:
            if not _KEY.fullmatch(key):
                raise ValueError(f"{key!r} is not a valid setting name: use a-z and 0-9, with - or _ between words")
            if spellings.count(hyphenated(key)) > 1:
                raise ValueError(f"the setting {key} is declared twice")
        for key, default in self.settings.items():
            is_non_finite = isinstance(default, float) and not math.isfinite(default)
            if is_non_finite or type(default) not in (str, int, float, bool, type(None)):
                raise ValueError(
                    f"the default for {key} must be a string, a number or a bool, or None for a required setting"
                )

    @property
    def is_scheduled(self) -> bool:
        """Whether the job has a schedule. Any other job runs continuously, and is restarted when it exits."""
        return self.every_seconds is not None or self.cron is not None

    @property
    def keys(self) -> tuple[str, ...]:
        """The keys of all settings and secrets."""
        return (*self.settings, *self.secrets)

    @property
    def schedule(self) -> str:
        """The schedule as `hactl jobs` shows it."""
        if self.cron is not None:
            return f"{self.cron} {self.timezone}"
        return "always" if self.every_seconds is None else f"every {self.every_seconds} s"

    def key_for(self, spelling: str) -> str:
        """Return the declared key for the operator's spelling, in which - and _ are the same. Raises ValueError."""
        for key in self.keys:
            if hyphenated(key) == hyphenated(spelling):
                return key
        raise ValueError(f"there is no setting {spelling}; the job declares {', '.join(self.keys) or 'none'}")

    def convert(self, key: str, text: str) -> Setting:
        """Convert the operator's text to the type of the key's default.

        Raises ValueError. Its message never quotes the text, which may be a secret.
        """
        default = self.settings.get(key)
        text = setting_text.normalized(text)
        if isinstance(default, bool):
            return _parse_bool(key, text)
        if isinstance(default, int):
            return _parse_int(key, text)
        if isinstance(default, float):
            return _parse_float(key, text)
        return text

    def resolve(self, texts: Mapping[str, str]) -> dict[str, Setting]:
        """Return the value of each key, from the operator's `texts` or else from the defaults. Raises ValueError."""
        missing = [key for key in self.keys if key not in texts and self.settings.get(key) is None]
        if missing:
            verb = "is" if len(missing) == 1 else "are"
            raise ValueError(f"{', '.join(missing)} {verb} not set")
        defaults = {key: default for key, default in self.settings.items() if default is not None}
        return defaults | {key: self.convert(key, texts[key]) for key in self.keys if key in texts}


def hyphenated(name: str) -> str:
    """Replace underscores with hyphens. Operators use this form, because Juju's secrets allow no other."""
    return name.replace("_", "-")


def _parse_bool(key: str, text: str) -> bool:
    word = text.strip().lower()
    if word not in _TRUE_WORDS + _FALSE_WORDS:
        raise ValueError(f"the setting {key} must be true or false")
    return word in _TRUE_WORDS


def _parse_int(key: str, text: str) -> int:
    try:
        return int(text)
    except ValueError:
        raise ValueError(f"the setting {key} must be a whole number") from None


def _parse_float(key: str, text: str) -> float:
    with contextlib.suppress(ValueError):
        number = float(text)
        # NaN is not equal to itself, so the setting would always appear changed, and each change restarts the job.
        if not math.isnan(number):
            return number
    raise ValueError(f"the setting {key} must be a number")
