"""Proves that a program's `regexp` gives the answers of `re.search`, so that the member's own may run in its place.

Samples cannot prove that. Instead, a copy of the function runs on sealed arguments, and gets an imitation of `re`. It
can learn only their types, and whether the search succeeds. Any other look at them, or at a name outside the function,
ends the proof. So one run for each combination covers all values, and the runs have no side effects.

The function may also ask about its cache of compiled patterns. It then runs once for each series of answers.
"""

from __future__ import annotations

import builtins
import collections
import contextlib
import functools
import inspect
import itertools
import logging
import re
import threading
import types
from collections.abc import Iterator
from typing import Any, Final, NamedTuple, NoReturn

from dbaccessor.support import interruptions

_NULL: Final = type(None)
_NOT_TEXT: Final = (int, float, bytes)
_PATTERNS: Final[tuple[type, ...]] = (str, _NULL)
_TEXTS: Final[tuple[type, ...]] = (str, _NULL, *_NOT_TEXT)
_LRU_CACHE: Final = type(functools.cache(len))
_LOCKS: Final = (type(threading.Lock()), type(threading.RLock()))
# Reading an attribute of one of these types runs none of the program's code.
_PLAIN_DESCRIPTORS: Final = (types.FunctionType, types.MemberDescriptorType, staticmethod, classmethod, _LRU_CACHE)
_MAX_QUESTIONS: Final = 8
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
    fails_for_blob: bool = False

    @property
    def has_other_answers(self) -> bool:
        """Whether it has an answer that differs from that of the member's `regexp`."""
        return self.is_false_for_null or self.takes_only_text


def prove(function: object) -> Search | None:
    """Return None unless the member's `regexp` can give each answer of this function."""
    answers: dict[tuple[type, type], tuple[object, ...]] = {}
    runs: list[_Run] = []
    for kinds in itertools.product(_PATTERNS, _TEXTS):
        found, missed = (list(_all_runs(function, kinds, is_found=is_found)) for is_found in (True, False))
        runs += found + missed
        # Where the function fails, it has no answer that could be missed.
        if_found, if_missed = ({run.result for run in each} - {Exception} for each in (found, missed))
        if any(run.has_looked for run in runs) or len(if_found) > 1 or len(if_missed) > 1:
            return None
        if if_found or if_missed:
            answers[kinds] = (*if_found, *if_missed)
    if any(run.cache for run in runs) and not any(run.cache.is_filled for run in runs if run.cache):
        return None  # Other code fills this dict, perhaps with other patterns than its keys.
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
    return Search(constants == {(0, 0)}, takes_only_text, fails_for_blob=(str, bytes) not in answers)


def _all_runs(function: object, kinds: tuple[type, type], *, is_found: bool) -> Iterator[_Run]:
    """Run the function once for each series of answers that its cache could give."""
    pending: list[tuple[bool, ...]] = [()]
    while pending:
        planned = pending.pop()
        run = _Run(is_found, planned)
        run.call(function, *kinds)
        yield run
        if run.has_looked:
            return
        pending += [(*run.choices[:at], True) for at in range(len(planned), len(run.choices))]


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


class _Size(_Sealed):
    """The size of the cache, or a number from outside the function. Any comparison may be true or false."""

    def _compare(self, other: object) -> bool:
        run: _Run = vars(self)["_run"]
        return run.choose() if type(other) in (int, _Size) else run.look()

    __lt__ = __le__ = __gt__ = __ge__ = __eq__ = __ne__ = _compare


class _Owner(_Sealed):
    """The `self` of a method, or a class. The function gets an imitation of each attribute that it reads."""

    def __init__(self, run: _Run, real: object) -> None:
        object.__setattr__(self, "_run", run)
        object.__setattr__(self, "_real", real)

    def __getattribute__(self, name: str) -> Any:
        run: _Run = object.__getattribute__(self, "_run")
        real = object.__getattribute__(self, "_real")
        stored = inspect.getattr_static(real, name, None)
        is_computed = hasattr(type(stored), "__get__") and type(stored) not in _PLAIN_DESCRIPTORS
        if stored is None or is_computed or inspect.isfunction(type(real).__getattribute__):
            run.look()
        return run.imitate(getattr(real, name, None))


class _SealedDict(_Sealed):
    """The function's view of a `_Cache`."""

    def __contains__(self, pattern: object) -> bool:
        return vars(self)["get"](pattern) is not None

    def __getitem__(self, pattern: object) -> object:
        if pattern not in self:
            raise KeyError
        return vars(self)["get"](pattern)

    def __setitem__(self, pattern: object, compiled: object) -> None:
        vars(self)["setdefault"](pattern, compiled)

    def __delitem__(self, key: object) -> None:
        vars(self)["pop"](key)


def _look(sealed: _Sealed, *_: object, **__: object) -> object:
    return object.__getattribute__(sealed, "_run").look()


for _name in _LOOKS.split():
    setattr(_Sealed, f"__{_name}__", _look)


class _Cache:
    """A dict with a function's compiled patterns. The function may read only the entry of the call's pattern."""

    def __init__(self, run: _Run, real: object) -> None:
        self.real = real
        self.is_filled = False
        self._run = run
        self._has_pattern: bool | None = None  # None until the function asks.
        self._first_key = _Sealed(run, str)
        self._keys = _Sealed(run)
        self.sealed = _SealedDict(
            run,
            dict,
            get=self._get,
            setdefault=self._store,
            clear=self._clear,
            pop=self._pop,
            popitem=self._pop_any,
            move_to_end=self._move_to_end,
        )

    def call_builtin(self, builtin: object, *arguments: object) -> object:
        """Imitate `len(cache)` and `next(iter(cache))`."""
        if len(arguments) != 1 or arguments[0] is not (self._keys if builtin is next else self.sealed):
            self._run.look()
        if builtin is len:
            return _Size(self._run, int)
        if builtin is iter:
            return self._keys
        if self._run.choose():
            raise StopIteration
        return self._first_key

    def _get(self, pattern: object, default: object = None) -> object:
        if pattern is not self._run.pattern:
            self._run.look()
        if self._has_pattern is None:
            self._has_pattern = pattern is not None and self._run.choose()
        return self._run.compiled if self._has_pattern else default

    def _store(self, pattern: object, compiled: object = None) -> object:
        if pattern is None or pattern is not self._run.pattern or compiled is not self._run.compiled:
            self._run.look()
        self._has_pattern = True
        self.is_filled = True
        return compiled

    def _clear(self) -> None:
        self._has_pattern = False

    def _pop(self, key: object, *_default: object) -> object:
        if key is not self._first_key:
            self._run.look()
        self._has_pattern = None
        return _Sealed(self._run, re.Pattern)

    def _pop_any(self, last: bool = True) -> object:
        if self._run.choose():
            raise KeyError
        return self._first_key, self._pop(self._first_key)

    def _move_to_end(self, key: object, last: bool = True) -> None:
        if self._get(key) is None:
            raise KeyError


class _Names(dict[str, object]):
    """The globals of a copied function. Python asks this for the built-in names too."""

    def __init__(self, run: _Run, real: dict[str, object]) -> None:
        super().__init__(__builtins__={"__import__": run.import_module})
        self._run = run
        self._real = real

    def __missing__(self, name: str) -> object:
        for names in (self._real, vars(builtins)):
            if name in names:
                real = names[name]
                is_own_class = names is self._real and isinstance(real, type) and real.__name__ == name
                if is_own_class and not issubclass(real, BaseException):  # type: ignore[arg-type]
                    return _Owner(self._run, real)
                return self._run.imitate(real)
        return self._run.look()


class _Run:
    """One call of the copied function. The search succeeds or not, and the cache gives the planned answers first."""

    def __init__(self, is_found: bool, planned: tuple[bool, ...]) -> None:
        self.result: object = Exception
        """What SQLite would get: 1, 0, None, or `Exception`."""
        self.has_looked = False  # The function may catch `_Looked`.
        self.choices: list[bool] = []
        self.cache: _Cache | None = None
        self.compiled = _True(self, re.Pattern, search=self._search_in)
        self.pattern: object = None
        self._is_found = is_found
        self._planned = iter(planned)
        self._numbers: dict[int, _Size] = {}
        self._text: object = None
        self._as_text = _Sealed(self, str)

    def call(self, function: object, pattern_kind: type, text_kind: type) -> None:
        self.pattern = None if pattern_kind is _NULL else _Sealed(self, str)
        self._text = None if text_kind is _NULL else self._as_text if text_kind is str else _Sealed(self, text_kind)
        with contextlib.suppress(_Looked):
            try:
                result = self.imitate(function)(self.pattern, self._text)
            except Exception as error:  # noqa: BLE001
                interruptions.pass_on(error)
            else:
                self.result = result if result is None or type(result) in (bool, int) else self.look()

    def choose(self) -> bool:
        """Answer a question about the cache. Another run gets the other answer."""
        if len(self.choices) == _MAX_QUESTIONS:
            self.look()
        self.choices.append(next(self._planned, False))
        return self.choices[-1]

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
        if real is len or real is iter or real is next:
            return functools.partial(self._call_on_cache, real)
        if type(real) in (dict, collections.OrderedDict) and _has_only_compiled_patterns(real):
            self.cache = self.cache or _Cache(self, real)
            return self.cache.sealed if self.cache.real is real else self.look()
        if type(real) is int:
            return self._numbers.setdefault(real, _Size(self, int))
        if type(real) in _LOCKS:
            return contextlib.nullcontext()
        if type(real) is _LRU_CACHE:
            return self.imitate(real.__wrapped__)
        if type(real) is types.MethodType:
            return functools.partial(self.imitate(real.__func__), _Owner(self, real.__self__))
        if type(real) is types.FunctionType:
            return self._copy(real)
        return real if isinstance(real, type) and issubclass(real, BaseException) else self.look()

    def import_module(self, name: str, *_: object) -> object:
        return self.imitate(re) if name == "re" else self.look()

    def to_text(self, value: object) -> object:
        """Do what `str` does."""
        if value is not None and value is self._text:
            return self._as_text
        return value if value is not None and value is self.pattern else self.look()

    def _call_on_cache(self, builtin: object, *arguments: object) -> object:
        return self.cache.call_builtin(builtin, *arguments) if self.cache else self.look()

    def _copy(self, real: types.FunctionType) -> types.FunctionType:
        def default(value: object) -> object:
            return value if value is None or type(value) in (bool, int) else self.imitate(value)

        def imitate_cell(name: str, cell: types.CellType) -> types.CellType:
            value = cell.cell_contents
            return types.CellType(_Owner(self, value) if name in ("self", "cls") else self.imitate(value))

        try:
            cells = tuple(map(imitate_cell, real.__code__.co_freevars, real.__closure__ or ()))
        except (ValueError, RecursionError):  # A cell is empty, or has the function itself.
            self.look()
        defaults = tuple(map(default, real.__defaults__ or ()))
        copy = types.FunctionType(real.__code__, _Names(self, real.__globals__), None, defaults, cells)
        copy.__kwdefaults__ = {name: default(value) for name, value in (real.__kwdefaults__ or {}).items()}
        return copy

    def _compile(self, pattern: object, flags: object = 0) -> object:
        if pattern is not self.pattern or type(flags) is _Size or flags != 0:
            self.look()
        if pattern is None:
            raise TypeError
        return self.compiled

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
