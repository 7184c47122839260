"""Formats what the demo has measured and checked: as data for a program, and as a table for a person. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from rich.table import Table

from demo import history
from demo.telling import Check


@dataclass
class Findings:
    """The results, collected while the demo runs. A value that was not measured is None."""

    checks: list[Check] = field(default_factory=list)
    failover_ms: list[float] = field(default_factory=list)
    to_three_voters_s: float | None = None
    scale_to_one_s: float | None = None
    power_cut_s: float | None = None
    takeover_s: float | None = None
    machines: int | None = None
    verdict: history.Verdict | None = None

    @property
    def ok(self) -> bool:
        """Whether every check has passed, and the rows could be read back."""
        return self.verdict is not None and all(check.ok for check in self.checks)


def as_data(findings: Findings) -> dict[str, Any]:
    """Return the content of the --json file. `lost` is None, not 0, if the rows could not be read back."""
    verdict = findings.verdict
    return {
        "ok": findings.ok,
        "checks": [{"name": c.name, "ok": c.ok, "detail": c.detail} for c in findings.checks],
        "failover_ms": findings.failover_ms,
        "to_three_voters_s": findings.to_three_voters_s,
        "scale_to_one_s": findings.scale_to_one_s,
        "power_cut_s": findings.power_cut_s,
        "takeover_s": findings.takeover_s,
        "machines": findings.machines,
        "acknowledged": verdict.acknowledged if verdict else 0,
        "refused": verdict.refused if verdict else 0,
        "indefinite": verdict.indefinite if verdict else 0,
        "lost": len(verdict.lost) if verdict else None,
    }


def as_table(findings: Findings) -> Table:
    """Return the table that the demo shows at its end, without what was not measured."""
    table = Table(title="Measurements from this run", title_justify="left")
    table.add_column("measure")
    table.add_column("value", justify="right")
    gaps = findings.failover_ms
    if gaps:
        table.add_row("write outage per leader kill (ms)", ", ".join(f"{gap:.0f}" for gap in gaps))
    for measure, value, digits in (
        ("median write outage (ms)", history.median(gaps) if len(gaps) > 1 else None, 0),
        ("third unit started, until three voters (s)", findings.to_three_voters_s, 1),
        ("power cut, until writes resume (s)", findings.power_cut_s, 1),
        ("two of three units lost, until writes resume (s)", findings.scale_to_one_s, 1),
        ("provisioning controller killed, until takeover (s)", findings.takeover_s, 1),
        ("machines created, one instance each", findings.machines, 0),
    ):
        if value is not None:
            table.add_row(measure, f"{value:.{digits}f}")
    if verdict := findings.verdict:
        table.add_section()
        table.add_row("rows acknowledged", str(verdict.acknowledged))
        table.add_row("rows rejected (must not be stored)", str(verdict.refused))
        table.add_row(
            "rows with unknown outcome (may be stored)", f"{verdict.indefinite}, {verdict.indefinite_kept} stored"
        )
        table.add_row("acknowledged rows lost", str(len(verdict.lost)))
    return table
