"""Draws a timeline of one demo run: the controllers' roles, the faults, and each row's write latency.

`svg` returns the picture, and `page` wraps it in an HTML page. Both are self-contained.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
from xml.etree import ElementTree as ET

from demo import history

# In pixels. The README shows the picture 800 pixels wide, so its text appears at its natural size.
_WIDTH: Final = 800.0
_LEFT: Final = 96.0
_RIGHT: Final = 784.0
_LANE_HEIGHT: Final = 20.0
_TOP: Final = 56.0
_WAITS_HEIGHT: Final = 110.0
_GREY: Final = "#555"
_RED: Final = "#c92a2a"
_COLOURS: Final = {"leader": "#d9480f", "voter": "#1c7ed6", "stand-by": "#a5d8ff", "spare": "#ced4da"}
# The scale of the waits is logarithmic, between these limits.
_MIN_MS: Final = 10.0
_MAX_MS: Final = 10_000.0
_SCALE: Final = ((100.0, "0.1 s"), (1000.0, "1 s"), (10_000.0, "10 s"))

_STYLE: Final = """
body { font: 16px/1.5 system-ui, sans-serif; max-width: 1000px; margin: 2em auto; padding: 0 1em; color: #222 }
svg { width: 100%; height: auto } li.failed { color: #c92a2a; font-weight: bold }
"""


@dataclass(frozen=True)
class Mark:
    """A moment (CLOCK_MONOTONIC) at which a chapter or a fault began."""

    at: float
    text: str
    is_fault: bool = False


def waits(attempts: Iterable[history.Attempt]) -> list[tuple[float, float]]:
    """For each acknowledged row, return the times of the first attempt after the previous row, and of its commit."""
    intervals: list[tuple[float, float]] = []
    first_attempt: float | None = None
    for attempt in attempts:
        first_attempt = attempt.sent if first_attempt is None else first_attempt
        if attempt.outcome == "acknowledged":
            intervals.append((first_attempt, attempt.done))
            first_attempt = None
    return intervals


def svg(events: Sequence[Mapping[str, Any]], marks: Sequence[Mark]) -> str:
    """Draw the events that the outsider has reported. Raises ValueError if there are none."""
    intervals = waits(history.attempts(events))
    polls = [event for event in events if event["event"] == "members"]
    moments = [*(mark.at for mark in marks), *(poll["at"] for poll in polls), *(acked for _, acked in intervals)]
    if not moments:
        raise ValueError("there are no events to draw")
    controllers = sorted({i for poll in polls for i in poll["roles"]}, key=lambda i: (len(i), i))
    drawing = _Drawing(min(moments), max(moments), controllers, [mark.text for mark in marks if not mark.is_fault])
    drawing.chapters(marks)
    drawing.roles(polls)
    drawing.waits(intervals)
    drawing.faults([mark for mark in marks if mark.is_fault])
    return ET.tostring(drawing.root, encoding="unicode")


def page(picture: str, report: Mapping[str, Any]) -> str:
    """Return a page with the picture and the results (`demo.report.as_data`)."""
    root = ET.Element("html", lang="en")
    head = ET.SubElement(root, "head")
    ET.SubElement(head, "meta", charset="utf-8")
    ET.SubElement(head, "title").text = "HA Controller demo report"
    ET.SubElement(head, "style").text = _STYLE
    body = ET.SubElement(root, "body")
    ET.SubElement(body, "h1").text = "All checks passed" if report["ok"] else "Some checks failed"
    summary = f"{report['acknowledged']} rows were acknowledged"
    lost = "they could not be read back" if report["lost"] is None else f"{report['lost']} of them were lost"
    ET.SubElement(body, "p").text = f"{summary}, and {lost}."
    body.append(ET.Comment("picture"))
    checks = ET.SubElement(body, "ul")
    for check in report["checks"]:
        item = ET.SubElement(checks, "li", {} if check["ok"] else {"class": "failed"})
        item.text = f"{'' if check['ok'] else 'Failed: '}{check['name']}: {check['detail']}"
    text = ET.tostring(root, encoding="unicode", method="html").replace("<!--picture-->", picture, 1)
    return f"<!doctype html>\n{text}\n"


class _Drawing:
    """Builds the picture. The x axis spans the whole run."""

    def __init__(self, begin: float, end: float, controllers: Sequence[str], chapters: Sequence[str]) -> None:
        self._begin, self._end = begin, max(end, begin + 1)
        self._lanes = {controller: _TOP + n * _LANE_HEIGHT for n, controller in enumerate(controllers)}
        self._floor = _TOP + len(controllers) * _LANE_HEIGHT + 34 + _WAITS_HEIGHT
        height = self._floor + 44 + 18 * math.ceil(len(chapters) / 2)
        self.root = ET.Element(
            "svg",
            {
                "xmlns": "http://www.w3.org/2000/svg",
                "viewBox": f"0 0 {_WIDTH:g} {height:g}",
                "font-family": "system-ui, sans-serif",
                "font-size": "13",
                "role": "img",
            },
        )
        self._add("title", text="Controller roles, faults and write latency over time")
        # Draw an opaque background, because the surrounding page may be dark.
        self._box(0, 0, _WIDTH, height, "#fff")
        x = _LEFT
        for word, colour in _COLOURS.items():
            self._box(x, 10, 12, 12, colour)
            self._text(x + 17, 21, word)
            x += 84
        self._line(x + 4, 8, x + 4, 24, _RED)
        self._text(x + 12, 21, "fault")

    def chapters(self, marks: Sequence[Mark]) -> None:
        """Draw the chapters as stripes with numbers, and their titles below the picture."""
        chapters = [mark for mark in marks if not mark.is_fault]
        ends = [*(mark.at for mark in chapters[1:]), self._end]
        rows = math.ceil(len(chapters) / 2)
        for n, (mark, end) in enumerate(zip(chapters, ends, strict=True)):
            x, right = self._x(mark.at), self._x(end)
            if n % 2 == 0:
                self._box(x, _TOP - 20, right - x, self._floor - _TOP + 20, "#f1f3f5")
            self._text((x + right) / 2, _TOP - 7, str(n + 1), anchor="middle", colour=_GREY)
            column, row = divmod(n, rows)
            self._text(16 + column * 392, self._floor + 46 + 18 * row, f"{n + 1}. {mark.text}")

    def roles(self, looks: Sequence[Mapping[str, Any]]) -> None:
        """Draw a lane for each controller, in the colour of its role."""
        for controller, y in self._lanes.items():
            self._text(_LEFT - 8, y + 14, f"controller {controller}", anchor="end")
        spans: dict[str, tuple[str, float]] = {}  # Maps each controller to its current colour and start time.
        for poll in [*looks, {"at": self._end, "leader": None, "roles": {}}]:
            now = {i: _COLOURS["leader" if i == poll["leader"] else role] for i, role in poll["roles"].items()}
            for controller, (colour, since) in list(spans.items()):
                if now.get(controller) != colour:
                    x = self._x(since)
                    self._box(x, self._lanes[controller] + 2, self._x(poll["at"]) - x, _LANE_HEIGHT - 4, colour)
                    del spans[controller]
            spans = {i: spans.get(i, (colour, poll["at"])) for i, colour in now.items()}

    def waits(self, waits: Sequence[tuple[float, float]]) -> None:
        """Draw how long each row had to wait. Width and height both show it, the height on a logarithmic scale."""
        self._text(_LEFT, self._floor - _WAITS_HEIGHT - 12, "time to commit each row", colour=_GREY)
        for limit, name in _SCALE:
            y = self._height_of(limit)
            self._line(_LEFT, y, _RIGHT, y, "#dee2e6")
            self._text(_LEFT - 8, y + 4, name, anchor="end", colour=_GREY)
        highest: dict[int, float] = {}  # For each pixel, the longest wait of the rows that were waiting then.
        for first_attempt, acked in waits:
            for pixel in range(int(self._x(first_attempt)), int(self._x(acked)) + 1):
                highest[pixel] = max(acked - first_attempt, highest.get(pixel, 0.0))
        path = "".join(
            f"M{x} {self._floor:g}V{self._height_of(wait * 1000):.0f}h1V{self._floor:g}" for x, wait in highest.items()
        )
        self._add("path", d=path, fill="#2b8a3e")
        self._line(_LEFT, self._floor, _RIGHT, self._floor, _GREY)
        for minute in range(int((self._end - self._begin) / 60) + 1):
            x = self._x(self._begin + 60 * minute)
            self._line(x, self._floor, x, self._floor + 4, _GREY)
            self._text(x, self._floor + 17, f"{minute} min", anchor="middle", colour=_GREY)

    def faults(self, marks: Sequence[Mark]) -> None:
        """Draw a line for each fault, with its description as a tooltip."""
        lanes_end = _TOP + len(self._lanes) * _LANE_HEIGHT
        for mark in marks:
            x = self._x(mark.at)
            # Use two segments, to leave room for the caption between the lanes and the waits.
            for y, to_y in ((_TOP - 2, lanes_end + 2), (self._floor - _WAITS_HEIGHT - 6, self._floor)):
                ET.SubElement(self._line(x, y, x, to_y, _RED), "title").text = mark.text

    def _x(self, moment: float) -> float:
        fraction = (moment - self._begin) / (self._end - self._begin)
        return _LEFT + fraction * (_RIGHT - _LEFT)

    def _height_of(self, wait_ms: float) -> float:
        clamped = min(max(wait_ms, _MIN_MS), _MAX_MS)
        return self._floor - _WAITS_HEIGHT * math.log(clamped / _MIN_MS) / math.log(_MAX_MS / _MIN_MS)

    def _box(self, x: float, y: float, width: float, height: float, colour: str) -> None:
        self._add("rect", x=f"{x:.1f}", y=f"{y:.1f}", width=f"{width:.1f}", height=f"{height:.1f}", fill=colour)

    def _line(self, x: float, y: float, to_x: float, to_y: float, colour: str) -> ET.Element:
        return self._add("line", x1=f"{x:.1f}", y1=f"{y:.1f}", x2=f"{to_x:.1f}", y2=f"{to_y:.1f}", stroke=colour)

    def _text(self, x: float, y: float, text: str, *, anchor: str = "start", colour: str = "#222") -> None:
        self._add("text", text, x=f"{x:.1f}", y=f"{y:.1f}", fill=colour, **{"text-anchor": anchor})

    def _add(self, kind: str, text: str = "", **attributes: str) -> ET.Element:
        element = ET.SubElement(self.root, kind, attributes)
        element.text = text or None
        return element
