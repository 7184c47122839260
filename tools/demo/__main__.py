"""The program behind scripts/demo: runs the demo, prints the results, and exits with 0 only if all checks passed."""

from __future__ import annotations

import json
import os
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, NoReturn

import typer
from rich.console import Console

from demo import history, next_steps, picture, result_file
from demo.deployment import ROOT, Deployment, Failed
from demo.full_story import FullStory
from demo.on_localjuju import OnLocaljuju
from demo.picture import Mark
from demo.report import Findings, as_data, as_table
from demo.stage import Stage
from demo.story import Story
from demo.telling import Check, Recording, Teller, teller
from localjuju import home as homes
from localjuju import prerequisites

# Without markup, an error is one plain line, and the command in it can be copied.
app = typer.Typer(add_completion=False, pretty_exceptions_enable=False, rich_markup_mode=None)


@app.command()
def main(
    quick: Annotated[bool, typer.Option("--quick", help="Run a short version that shows each feature once.")] = False,
    keep: Annotated[bool, typer.Option("--keep", help="Leave three units running at the end.")] = False,
    json_file: Annotated[
        Path | None, result_file.option("--json", "Write the measurements and check results to this file.")
    ] = None,
    history_file: Annotated[
        Path | None, result_file.option("--history", "Save the log of attempted writes to this file.")
    ] = None,
    html_file: Annotated[
        Path | None,
        result_file.option("--html", "Write a report with a timeline to this file (FILE.svg: only the timeline)."),
    ] = None,
) -> None:
    """Show that an HA Controller cluster survives failures without losing data."""
    home = homes.default_path() if keep else None
    obstacle = prerequisites.problem()
    if obstacle and (keep or not quick):
        sys.exit(f"demo: {obstacle}\ndemo: you can still run scripts/demo --quick{', without --keep' if keep else ''}")
    if problem := home and _check_home(home):
        sys.exit(f"demo: {problem}")
    # Make SIGTERM raise an exception, like SIGINT, so that everything is cleaned up.
    signal.signal(signal.SIGTERM, _raise_interrupt)
    console = Console(highlight=False)
    findings = Findings()
    started = time.monotonic()
    reporter = Recording(teller(console))
    history_data = b""
    try:
        deployment = _on_loopback(reporter, obstacle) if obstacle else OnLocaljuju(reporter, home)
        history_data, advice = _run_demo(deployment, reporter, findings, quick, home)
    except KeyboardInterrupt:
        console.print("interrupted; all processes and files were cleaned up")
        raise typer.Exit(130) from None
    finally:
        results = {json_file: (json.dumps(as_data(findings), indent=2) + "\n").encode(), history_file: history_data}
        if html_file is not None and history_data:
            results[html_file] = _render_report(html_file, history_data, reporter.marks, findings).encode()
        saved = [result_file.save(console, path, content) for path, content in results.items() if path is not None]
    console.print()
    console.print(as_table(findings))
    verdict = "all checks passed" if findings.ok else "SOME CHECKS FAILED"
    console.print(f"{verdict}; total time {time.monotonic() - started:.0f} s")
    if advice:
        print(advice)
    raise typer.Exit(0 if findings.ok and all(saved) else 1)


def _check_home(home: Path) -> str | None:
    """Return why `--keep` cannot use this home directory, or None."""
    try:
        if not homes.Home(home).is_locked():
            return None
    except OSError as error:
        return f"cannot use {home} ({error.strerror}). Set LOCALJUJU_HOME to another directory"
    return f"localjuju is already running in {home}. Omit --keep, or stop it with: {_localjuju(home)} destroy"


def _localjuju(home: Path) -> str:
    return next_steps.program(ROOT / "scripts/localjuju", Path.cwd(), home, os.environ)


def _render_report(path: Path, history_data: bytes, marks: Sequence[Mark], findings: Findings) -> str:
    svg = picture.svg(history.parse(history_data), marks)
    return svg if path.suffix.lower() == ".svg" else picture.page(svg, as_data(findings))


def _on_loopback(reporter: Teller, obstacle: str) -> Deployment:
    print(
        f"demo: running on loopback addresses, without the charm's hooks or separate machines. Reason: {obstacle}",
        flush=True,
    )
    sys.path[:0] = [str(ROOT / "src"), str(ROOT / "tests/support")]
    from demo.on_loopback import OnLoopback

    return OnLoopback(reporter)


def _run_demo(
    deployment: Deployment, reporter: Teller, findings: Findings, quick: bool, home: Path | None
) -> tuple[bytes, str | None]:
    """Run the demo. Return the writer's history, and what to type next if the units stay in `home`."""
    advice = None
    localjuju = deployment if isinstance(deployment, OnLocaljuju) else None
    try:
        with Stage(reporter, deployment) as stage:
            story = (
                FullStory(stage, reporter, findings, localjuju)
                if localjuju and not quick
                else Story(stage, reporter, findings)
            )
            try:
                story.tell()
                if home:
                    advice = next_steps.text(_localjuju(home), *story.grow_again())
            except Failed as failed:
                _record_failure(reporter, findings, "the demo runs to completion", failed)
                for line in stage.evidence():
                    reporter.say(line)
            try:
                if stage.attempts():  # After a failed deploy, there is no database to query.
                    story.count_rows()
            except Failed as failed:
                _record_failure(reporter, findings, "every row can be read back", failed)
            if advice and localjuju:
                localjuju.keep()
            return stage.history(), advice
    except Failed as failed:
        _record_failure(reporter, findings, "localjuju starts", failed)
        return b"", None


def _record_failure(reporter: Teller, findings: Findings, name: str, failed: Failed) -> None:
    check = Check(name, False, str(failed))
    findings.checks.append(check)
    reporter.check(check)


def _raise_interrupt(*_: object) -> NoReturn:
    raise KeyboardInterrupt


if __name__ == "__main__":
    app(prog_name="scripts/demo")
