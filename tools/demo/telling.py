"""Shows the demo's progress: live on a terminal, or otherwise as plain lines with timestamps."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol

from rich.console import Console
from rich.markup import escape

from demo.picture import Mark

# Without a terminal, print a line at this interval during a long wait, because silence looks like a hang.
_REMIND_SECONDS = 10.0
# A command that contains one of these words takes a controller down without warning.
_FAULTS = {"kill", "restart-all", "--force"}


@dataclass(frozen=True)
class Check:
    """One of the demo's checks, and whether it passed."""

    name: str
    ok: bool
    detail: str


class Teller(Protocol):
    """Displays the demo's progress. The methods never raise."""

    def chapter(self, title: str) -> None: ...
    def typed(self, command: str) -> None: ...
    def say(self, text: str) -> None: ...
    def check(self, check: Check) -> None: ...
    def waiting(self, what: str) -> contextlib.AbstractContextManager[Progress]: ...


class Progress(Protocol):
    def now(self, text: str) -> None:
        """Show what is still missing. The caller may call this often; not every call is shown."""


class Live:
    """A Teller for a terminal, with colours and a status line during waits."""

    def __init__(self, console: Console) -> None:
        self._console = console

    def chapter(self, title: str) -> None:
        self._console.print()
        self._console.rule(f"[bold]{escape(title)}", align="left", style="dim")

    def typed(self, command: str) -> None:
        self._console.print(f"  [dim]$[/dim] [bold cyan]{escape(command)}")

    def say(self, text: str) -> None:
        self._console.print(f"    {escape(text)}")

    def check(self, check: Check) -> None:
        mark = "[bold green]✓[/bold green]" if check.ok else "[bold red]✗[/bold red]"
        self._console.print(f"  {mark} {escape(check.name)} [dim]({escape(check.detail)})[/dim]")

    @contextlib.contextmanager
    def waiting(self, what: str) -> Iterator[Progress]:
        start_time = time.monotonic()
        with self._console.status(escape(what)) as status:

            class Moving:
                def now(self, text: str) -> None:
                    age = time.monotonic() - start_time
                    status.update(f"{escape(what)} [dim]{age:.0f} s: {escape(text)}[/dim]")

            yield Moving()


class Plain:
    """A Teller for a log, which prefixes each line with the seconds since the start."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._started = time.monotonic()

    def _line(self, text: str) -> None:
        age = time.monotonic() - self._started
        self._console.print(f"{age:7.2f}  {text}", markup=False, highlight=False, soft_wrap=True)

    def chapter(self, title: str) -> None:
        self._line(f"== {title}")

    def typed(self, command: str) -> None:
        self._line(f"$ {command}")

    def say(self, text: str) -> None:
        self._line(f"   {text}")

    def check(self, check: Check) -> None:
        self._line(f"{'ok  ' if check.ok else 'FAIL'} {check.name}: {check.detail}")

    @contextlib.contextmanager
    def waiting(self, what: str) -> Iterator[Progress]:
        line = self._line
        last_reminder = time.monotonic()

        class Reminding:
            def now(self, text: str) -> None:
                nonlocal last_reminder
                if time.monotonic() - last_reminder >= _REMIND_SECONDS:
                    last_reminder = time.monotonic()
                    line(f"   … {what}: {text}")

        yield Reminding()


def teller(console: Console) -> Teller:
    """Return the Teller that suits this console."""
    return Live(console) if console.is_terminal else Plain(console)


class Recording:
    """Forwards everything to another Teller, and records the marks that `demo.picture` draws."""

    def __init__(self, teller: Teller) -> None:
        self._teller = teller
        self.marks: list[Mark] = []

    def chapter(self, title: str) -> None:
        self.marks.append(Mark(time.monotonic(), title))
        self._teller.chapter(title)

    def typed(self, command: str) -> None:
        if set(command.split()) & _FAULTS:
            self.marks.append(Mark(time.monotonic(), command, is_fault=True))
        self._teller.typed(command)

    def say(self, text: str) -> None:
        self._teller.say(text)

    def check(self, check: Check) -> None:
        self._teller.check(check)

    def waiting(self, what: str) -> contextlib.AbstractContextManager[Progress]:
        return self._teller.waiting(what)
