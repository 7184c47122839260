"""What a job declares about itself, and how the operator's texts become its settings. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from controller.jobs import setting_text

GROUP: Final = "ha_controller.jobs"
DEFAULT_MEMORY_MIB: Final = 1024
DEFAULT_RETRY_DELAY_SECONDS: Final = 10.0

Setting = str | int | float | bool

_KEY: Final = re.compile(r"[a-z][a-z0-9]*([-_][a-z0-9]+)*")
_BOOLEANS: Final = {"true": True, "yes": True, "on": True, "1": True} | dict.fromkeys(
    ("false", "no", "off", "0"), False
)
_MAX_RETRIES: Final = 100
_MAX_SECONDS: Final = 10 * 366 * 86400


@dataclass(frozen=True)
class Definition:
    """The arguments of `job`. `patches` are file names with their SQL. A setting without a default is required."""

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
            raise ValueError("a job has `every` or `cron`, not both")
        if self.every_seconds is not None and not 1 <= self.every_seconds <= _MAX_SECONDS:
            raise ValueError("`every` must be between a second and ten years")
        if self.timezone != "UTC" and self.cron is None:
            raise ValueError("`timezone` applies only to `cron`")
        if self.timeout_seconds is not None and not self.is_scheduled:
            raise ValueError("`timeout` needs `every` or `cron`: any other job runs until it is stopped")
        if self.timeout_seconds is not None and not 0 < self.timeout_seconds <= _MAX_SECONDS:
            raise ValueError("`timeout` must be above 0, and at most ten years")
        if type(self.memory_mib) is not int or self.memory_mib < 32:
            raise ValueError("`memory_mib` must be a whole number, and at least 32")
        self._check_retries()
        self._check_settings()

    def _check_retries(self) -> None:
        if type(self.retries) is not int or not 0 <= self.retries <= _MAX_RETRIES:
            raise ValueError(f"`retries` must be a whole number from 0 to {_MAX_RETRIES}")
        if self.retries and not self.is_scheduled:
            raise ValueError("`retries` needs `every` or `cron`: any other job is always restarted")
        if not 1 <= self.retry_delay_seconds <= 86400:
            raise ValueError("`retry_delay` must be between a second and a day")

    def _check_settings(self) -> None:
        for key in self.keys:
            if not _KEY.fullmatch(key):
                raise ValueError(
                    f"{key!r} is not a valid name for a setting: use a-z and 0-9, with - or _ between words"
                )
            if [hyphenated(other) for other in self.keys].count(hyphenated(key)) > 1:
                raise ValueError(f"the setting {key} is declared twice")
        for key, default in self.settings.items():
            is_odd = isinstance(default, float) and not math.isfinite(default)
            if is_odd or type(default) not in (str, int, float, bool, type(None)):
                raise ValueError(f"the default of {key} must be a text, a number, a bool, or None if it is required")

    @property
    def is_scheduled(self) -> bool:
        return self.every_seconds is not None or self.cron is not None

    @property
    def keys(self) -> tuple[str, ...]:
        return (*self.settings, *self.secrets)

    @property
    def schedule(self) -> str:
        """The schedule in words."""
        if self.cron is not None:
            return f"{self.cron} {self.timezone}"
        return "always" if self.every_seconds is None else f"every {self.every_seconds} s"

    def key_for(self, spelling: str) -> str:
        """Return the declared key that the operator means. Raises ValueError."""
        for key in self.keys:
            if hyphenated(key) == hyphenated(spelling):
                return key
        raise ValueError(f"there is no setting {spelling}; the job declares {', '.join(self.keys) or 'none'}")

    def convert(self, key: str, text: str) -> Setting:
        """Return the value in the type of the key's default. Raises ValueError, which never quotes the text."""
        default = self.settings.get(key)
        text = setting_text.normalized(text)
        try:
            if isinstance(default, bool):
                return _BOOLEANS[text.strip().lower()]
            if isinstance(default, float) and math.isnan(float(text)):
                raise ValueError  # It differs from itself, so the job would restart for ever.
            return type(default)(text) if isinstance(default, int | float) else text
        except (KeyError, ValueError):
            kind = {bool: "true or false", int: "a whole number"}.get(type(default), "a number")
            raise ValueError(f"the setting {key} must be {kind}") from None

    def resolve(self, texts: Mapping[str, str]) -> dict[str, Setting]:
        """Return a value for each declared key. Raises ValueError if one is missing or wrong."""
        if missing := [key for key in self.keys if key not in texts and self.settings.get(key) is None]:
            raise ValueError(f"{', '.join(missing)} {'is' if len(missing) == 1 else 'are'} not set")
        defaults = {key: default for key, default in self.settings.items() if default is not None}
        return defaults | {key: self.convert(key, texts[key]) for key in self.keys if key in texts}


def hyphenated(name: str) -> str:
    """Return a name as operators type it. The key of a Juju secret cannot have an underscore."""
    return name.replace("_", "-")
