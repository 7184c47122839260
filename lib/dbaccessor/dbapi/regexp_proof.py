"""Proves that a program's `regexp` gives the answers of `re.search`, so that the member's own may run in its place.

Samples cannot prove that. Instead, a copy of the function runs on sealed arguments, and gets an imitation of `re`. It
can learn only their types, and whether the search succeeds. Any other look at them, or at a name outside the function,
ends the proof. So one run for each combination covers all values, and the runs have no side effects.
"""

from __future__ import annotations

import builtins
import contextlib
import functools
import itertools
import logging
import re
import types
from typing import Any, Final, NamedTuple, NoReturn

from dbaccessor.support import interruptions

_NULL: Final = type(None)
_NOT_TEXT: Final = (int, float, bytes)
_PATTERNS: Final[tuple[type, ...]] = (str, _NULL)
_TEXTS: Final[tuple[type, ...]] = (str, _NULL, *_NOT_TEXT)
_LRU_CACHE: Final = type(functools.cache(len))
_HARMLESS: Final[dict[int, object]] = {id(each): each for each in (bool, int, float, bytes, isinstance)}
_LOG_METHODS: Final = ("debug", "info", "warning", "error", "exception")
# All methods through which Python code can learn something about an object.
_LOOKS: Final = """
    bool len iter getitem contains hash eq ne lt le gt ge str repr format bytes int float index add radd mul rmul mod
    rmod and rand or ror call getattr setattr
"""


class Search(NamedTuple):
    """How a proven function treats values that are not text."""

    is_false_for_null: bool
    takes_only_text: bool
    """Whether it treats a number or a blob like NULL. Otherwise it reads them as text, or raises an error."""


def prove(function: object) -> Search | None:
    """Return None unless the member's `regexp` can give each answer of this function."""
    answers: dict[tuple[type, type], tuple[object, ...]] = {}
    for kinds in itertools.product(_PATTERNS, _TEXTS):
        runs = [_Run(is_found, is_cached) for is_cached in (False, True) for is_found in (True, False)]
        all_answers = tuple(run.answer(function, *kinds) for run in runs)
        answer = all_answers[:2]
        if any(run.has_looked for run in runs) or answer != all_answers[2:]:
            return None
        if answer != (Exception, Exception):  # Where the function fails, it has no answer that could be missed.
            answers[kinds] = answer
    if answers.pop((str, str), None) != (1, 0):
        return None
    reads_as_text = [kinds for kinds, answer in answers.items() if kinds[0] is str and answer == (1, 0)]
    others = {kinds: answer for kinds, answer in answers.items() if kinds not in reads_as_text}
    takes_only_text = any((str, kind) in others for kind in _NOT_TEXT)
    if (str, _NULL) in reads_as_text or (reads_as_text and takes_only_text):
        return None
    constants = set(others.values())
    if not (constants <= {(None, None)} or constants == {(0, 0)}):
        return None
    return Search(constants == {(0, 0)}, takes_only_text)


class _Looked(BaseException):
    """The function has done something that the proof does not cover."""


class _Sealed:
    """A value of which a function may learn only the type, and the given attributes."""

    def __init__(self, run: _Run, kind: type = object, **attributes: object) -> None:
        vars(self).update(attributes, _run=run, _kind=kind)

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return vars(self)["_kind"]  # `isinstance` asks for this.


class _True(_Sealed):
    """A match or a compiled pattern."""

    def __bool__(self) -> bool:
        return True


class _Cache(_Sealed):
    """A dict in which a function keeps its compiled patterns. It may use only the entry of the call's pattern."""

    def __init__(self, run: _Run) -> None:
        super().__init__(run, dict, get=run.cached, setdefault=run.cache)

    def __contains__(self, pattern: object) -> bool:
        return vars(self)["get"](pattern) is not None

    def __getitem__(self, pattern: object) -> object:
        if pattern not in self:
            raise KeyError
        return vars(self)["get"](pattern)

    def __setitem__(self, pattern: object, compiled: object) -> None:
        vars(self)["setdefault"](pattern, compiled)


for _name in _LOOKS.split():
    setattr(_Sealed, f"__{_name}__", lambda self, *_, **__: vars(self)["_run"].look())


class _Names(dict[str, object]):
    """The globals of a copied function. Python asks this for the built-in names too."""

    def __init__(self, run: _Run, real: dict[str, object]) -> None:
        super().__init__(__builtins__={"__import__": run.import_module})
        self._run = run
        self._real = real

    def __missing__(self, name: str) -> object:
        for names in (self._real, vars(builtins)):
            if name in names:
                return self._run.imitate(names[name])
        return self._run.look()


class _Run:
    """One call of the copied function, in which the search succeeds or not, and the pattern is in a cache or not."""

    def __init__(self, is_found: bool, is_cached: bool) -> None:
        self.has_looked = False  # The function may catch `_Looked`.
        self._is_found = is_found
        self._is_cached = is_cached
        self._cache: object = None
        self._compiled = _True(self, re.Pattern, search=self._search_in)
        self._pattern: object = None
        self._text: object = None
        self._as_text = _Sealed(self, str)

    def answer(self, function: object, pattern_kind: type, text_kind: type) -> object:
        """Return what SQLite would get: 1, 0, None, or `Exception`."""
        self._pattern = None if pattern_kind is _NULL else _Sealed(self, str)
        self._text = None if text_kind is _NULL else self._as_text if text_kind is str else _Sealed(self, text_kind)
        with contextlib.suppress(_Looked):
            try:
                result = self.imitate(function)(self._pattern, self._text)
            except Exception as error:  # noqa: BLE001
                interruptions.pass_on(error)
                return Exception
            return result if result is None or type(result) in (bool, int) else self.look()
        return None

    def look(self) -> NoReturn:
        self.has_looked = True
        raise _Looked

    def imitate(self, real: Any) -> Any:
        """Return what the copy gets in place of a value from outside. Such a value may change later, even None."""
        imitations = {id(re.search): self._search, id(re.compile): self._compile, id(print): _ignore, **_HARMLESS}
        if id(real) in imitations:
            return imitations[id(real)]
        if real is re:
            return _Sealed(self, search=self._search, compile=self._compile, error=re.error, U=0, UNICODE=0)
        if real is str:
            return _imitate_str(self)
        if real is logging or isinstance(real, logging.Logger):
            return _Sealed(self, object, **dict.fromkeys(_LOG_METHODS, _ignore))
        if type(real) is dict and _has_only_compiled_patterns(real) and (self._cache is None or self._cache is real):
            self._cache = real
            return _Cache(self)
        if type(real) is _LRU_CACHE:
            return self.imitate(real.__wrapped__)
        if type(real) is types.MethodType:
            return functools.partial(self.imitate(real.__func__), _Sealed(self))
        if type(real) is types.FunctionType:
            return self._copy(real)
        return real if isinstance(real, type) and issubclass(real, BaseException) else self.look()

    def cached(self, pattern: object, default: object = None) -> object:
        if pattern is not self._pattern:
            self.look()
        return self._compiled if self._is_cached and pattern is not None else default

    def cache(self, pattern: object, compiled: object = None) -> object:
        if pattern is None or pattern is not self._pattern or compiled is not self._compiled:
            self.look()
        self._is_cached = True
        return compiled

    def import_module(self, name: str, *_: object) -> object:
        return self.imitate(re) if name == "re" else self.look()

    def to_text(self, value: object) -> object:
        """Do what `str` does."""
        if value is not None and value is self._text:
            return self._as_text
        return value if value is not None and value is self._pattern else self.look()

    def _copy(self, real: types.FunctionType) -> types.FunctionType:
        def default(value: object) -> object:
            return value if value is None or type(value) in (bool, int) else self.imitate(value)

        try:
            cells = tuple(types.CellType(self.imitate(cell.cell_contents)) for cell in real.__closure__ or ())
        except (ValueError, RecursionError):  # A cell is empty, or has the function itself.
            self.look()
        defaults = tuple(map(default, real.__defaults__ or ()))
        copy = types.FunctionType(real.__code__, _Names(self, real.__globals__), None, defaults, cells)
        copy.__kwdefaults__ = {name: default(value) for name, value in (real.__kwdefaults__ or {}).items()}
        return copy

    def _compile(self, pattern: object, flags: object = 0) -> object:
        if pattern is not self._pattern or flags != 0:
            self.look()
        if pattern is None:
            raise TypeError
        return self._compiled

    def _search(self, pattern: object, string: object, flags: object = 0) -> object:
        self._compile(pattern, flags)
        return self._search_in(string)

    def _search_in(self, string: object, *bounds: object, **named_bounds: object) -> object:
        if bounds or named_bounds or (string is not self._as_text and string is not self._text):
            self.look()
        if string is not self._as_text:
            raise TypeError
        return _True(self, re.Match) if self._is_found else None


def _has_only_compiled_patterns(cache: dict[object, object]) -> bool:
    return all(
        isinstance(compiled, re.Pattern) and (compiled.pattern, compiled.flags) == (pattern, re.UNICODE)
        for pattern, compiled in cache.copy().items()
    )


def _imitate_str(run: _Run) -> type:
    class Meta(type):
        def __instancecheck__(cls, value: object) -> bool:
            return isinstance(value, str)

        def __call__(cls, value: object, *encoding: object, **options: object) -> object:
            return run.look() if encoding or options else run.to_text(value)

    return Meta("str", (), {})


def _ignore(*_: object, **__: object) -> None:
    """Stand in for output, which changes no answer."""
