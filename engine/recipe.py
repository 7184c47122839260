"""Says which files of each source are compiled with which options, and links them into one library."""

from __future__ import annotations

import os
import re
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from engine import cache, download, patching, progress, sources, toolchain
from engine.errors import Unavailable
from engine.sources import Files, Source

LIBRARY = "libdqlite.so.0"
# The engine's place in a wheel, and below lib/ in a checkout and in the charm.
PACKAGE_PATH = f"dbaccessor/dqlite/{LIBRARY}"
# With this variable, `manylinux` tells `hatch_build` which engine it has built.
WHEEL_LIBRARY_VARIABLE = "HA_CONTROLLER_WHEEL_LIBRARY"

_HERE = Path(__file__).parent

# What a statement or a stored schema can use in Debian's SQLite, on which released versions ran.
_SQLITE_FEATURES = ("--fts3", "--fts4", "--fts5", "--rtree", "--dbstat", "--update-limit", "--column-metadata")
# The same for the fallback's older `configure`, which lacks options for the last two.
_FALLBACK_FEATURES = ("--enable-fts3", "--enable-fts4", "--enable-fts5", "--enable-rtree", "--enable-update-limit")
_FALLBACK_FLAGS = ("-DSQLITE_ENABLE_DBSTAT_VTAB", "-DSQLITE_ENABLE_COLUMN_METADATA")
SQLITE_PATCHES = {sources.SQLITE: "patches/sqlite", sources.FALLBACK_SQLITE: "patches/fallback-sqlite"}
SQLITE_FLAGS = (
    "-DSQLITE_ENABLE_FTS3_PARENTHESIS",
    "-DSQLITE_ENABLE_PREUPDATE_HOOK",
    "-DSQLITE_ENABLE_STMTVTAB",
    "-DSQLITE_LACKS_STACK=budget_lacks_stack",
    "-DSQLITE_LIKE_DOESNT_MATCH_BLOBS",
    "-DSQLITE_MAX_SCHEMA_RETRY=25",
    "-DSQLITE_MAX_VARIABLE_NUMBER=250000",
    "-DSQLITE_SECURE_DELETE",
    "-DSQLITE_SOUNDEX",
    "-DSQLITE_USE_URI",
)
# What libdqlite's `configure` chooses on Linux. Its assertions stay on, because they guard data.
_LIBDQLITE_FLAGS = (
    "-std=c11",
    "-DDQLITE_ASSERT_WITH_BACKTRACE",
    "-DDQLITE_MAX_CRASH_TRACE=256",  # These records fit into a pipe, so an abort never waits for a reader.
    "-DHAVE_LINUX_AIO_ABI_H",
    "-DLZ4_AVAILABLE",
    "-DLZ4_ENABLED",
    "-DRAFT_API=",
)
# Our own files are C23, which GCC 13 knows only by this name. These flags follow libdqlite's, and so override them.
OWN_FLAGS = ("-std=gnu2x",)
_OWN_DIRECTORY = "dbaccessor/"
_LIBDQLITE_TEST_FILES = ("src/raft/fixture.c",)
# The files of src/unix that libuv's CMakeLists.txt names for Linux.
_LIBUV_UNIX_FILES = """
    async core dl fs getaddrinfo getnameinfo linux loop loop-watcher pipe poll process procfs-exepath proctitle
    random-devurandom random-getrandom random-sysctl-linux signal stream tcp thread tty udp
"""
_EXPORTS = "{ global: dbaccessor_*; dqlite_*; sqlite3_*; LZ4F_*; local: *; };"
# These come after `toolchain.CFLAGS`, and so override them. The C library's fortified functions would hide faults.
SANITIZER_FLAGS = ("-O1", "-g1", "-fsanitize=address", "-fno-omit-frame-pointer", "-U_FORTIFY_SOURCE")

# What a variant of the engine adds to each call of the compiler.
Variant = tuple[str, ...]


def _print_step(step: str) -> None:
    print(f"engine: {step}", file=sys.stderr)


def build(say: progress.Say = _print_step, variant: Variant = (), *, may_fall_back: bool = False) -> Path:
    """Return the engine's file in the cache, after building it if necessary. Raises BuildError.

    With `may_fall_back`, the engine gets `sources.FALLBACK_SQLITE` if the pinned SQLite is unavailable.
    """
    entry = _engine_entry(variant)
    if not entry.exists():
        toolchain.check()
        say("the first build takes about two minutes")
        with progress.steps(say, "waiting for another build") as begin, cache.lock():
            begin("fetching the sources (step 1 of 3)")
            fallbacks = {sources.SQLITE: sources.FALLBACK_SQLITE} if may_fall_back else {}
            files = download.obtain_all(sources.ALL, cache.folder(), fallbacks)
            sqlite = sources.SQLITE if sources.SQLITE in files else _prepare_fallback(say)
            entry = _engine_entry(variant, sqlite)
            cache.fill(entry, lambda target: _build_engine(target, begin, files, sqlite, variant))
    return entry / LIBRARY


def build_parts() -> tuple[Path, list[Path]]:
    """Return the folders with the engine's patched sources and objects: that of libdqlite, and those that it needs."""
    built = filter(Path.exists, (_engine_entry((), sqlite) for sqlite in SQLITE_PATCHES))
    entry = next(built, None) or build(may_fall_back=True).parent
    *dependencies, libdqlite = (cache.folder() / name for name in (entry / "parts").read_text().split())
    return libdqlite, dependencies


def is_installed(packages: Path, *, may_fall_back: bool = False) -> bool:
    """Return whether the package has the engine of this recipe, even if it came from another user's cache.

    With `may_fall_back`, one with the fallback SQLite counts too, until the pinned source needs no download.
    """
    symbols = [_recipe_symbol()]
    is_at_hand = os.environ.get(sources.SQLITE.variable) or (cache.folder() / sources.SQLITE.archive_name).exists()
    if may_fall_back and not is_at_hand:
        symbols.append(_recipe_symbol(sqlite=sources.FALLBACK_SQLITE))
    target = packages / PACKAGE_PATH
    return target.exists() and any(symbol.encode() in target.read_bytes() for symbol in symbols)


def is_engine(library: Path) -> bool:
    """Return whether the file is a build of the engine, of any recipe or variant."""
    return library.is_file() and b"dbaccessor_engine_" in library.read_bytes()


def has_fallback_sqlite(library: Path) -> bool:
    """Return whether an engine of any release has the fallback SQLite, whose source id begins with its checksum."""
    return sources.FALLBACK_SQLITE.checksum[:40].encode() in library.read_bytes()


def install(library: Path, packages: Path) -> None:
    """Put the engine into the folder that has the package dbaccessor. Running members keep their old file."""
    target = packages / PACKAGE_PATH
    if not target.exists() or target.read_bytes() != library.read_bytes():
        target.parent.mkdir(parents=True, exist_ok=True)
        partial = target.with_name(f"{LIBRARY}.partial")
        shutil.copyfile(library, partial)
        partial.replace(target)


def _engine_entry(variant: Variant, sqlite: Source = sources.SQLITE) -> Path:
    return cache.entry("engine", _read("*.py"), _read("**/*.[ch]"), _read("patches/**/*.patch"), variant, sqlite)


def _recipe_symbol(variant: Variant = (), sqlite: Source = sources.SQLITE) -> str:
    """Return the name of a symbol that marks the library with a digest of all its inputs."""
    return f"dbaccessor_{_engine_entry(variant, sqlite).name.replace('-', '_')}"


def _prepare_fallback(say: progress.Say) -> Source:
    """Warn of the fallback SQLite, and return it. Raises Unavailable if this machine cannot build it."""
    problem = f"the source of {sources.SQLITE} cannot be downloaded"
    remedy = f"set {sources.SQLITE.variable} to a copy of {sources.SQLITE.upstream_url}"
    if shutil.which("tclsh") is None:
        raise Unavailable(f"{problem}, and {sources.FALLBACK_SQLITE} needs tclsh: install the package tcl, or {remedy}")
    say(
        f"{problem}, so the engine will use {sources.FALLBACK_SQLITE}, which lacks security fixes. To avoid this,"
        f" {remedy}"
    )
    return sources.FALLBACK_SQLITE


def _build_engine(
    target: Path, begin: progress.Say, files: dict[Source, Files], sqlite: Source, variant: Variant
) -> None:
    begin(f"compiling {sqlite}, {sources.LIBUV} and {sources.LZ4} (step 2 of 3)")
    dependencies = _compile_dependencies(files, sqlite, variant)
    begin(f"compiling {sources.LIBDQLITE} (step 3 of 3)")
    parts = [*dependencies, _compile_libdqlite(files[sources.LIBDQLITE], dependencies, variant)]
    (target / "parts").write_text("\n".join(part.name for part in parts))
    (target / "exports").write_text(_EXPORTS)
    objects = [file for part in parts for file in sorted(part.glob("*.o"))]
    # With -Bsymbolic, libdqlite calls this SQLite even if the process has loaded another one.
    flags = ("-Wl,-Bsymbolic", "-Wl,--version-script=exports", f"-Wl,--defsym={_recipe_symbol(variant, sqlite)}=0")
    toolchain.link(target / LIBRARY, objects, *flags, *variant)


def _compile_dependencies(files: dict[Source, Files], sqlite_source: Source, variant: Variant) -> list[Path]:
    with ThreadPoolExecutor(1) as pool:  # SQLite is one file, which leaves the other cores free.
        sqlite = pool.submit(_compile_sqlite, sqlite_source, files[sqlite_source], variant)
        libuv = _compile_libuv(files[sources.LIBUV], variant)
        return [libuv, _compile_lz4(files[sources.LZ4], variant), sqlite.result()]


def _compile_libdqlite(files: Files, dependencies: list[Path], variant: Variant) -> Path:
    """Our own files are compiled as a part of libdqlite, so that they can include its headers."""
    files = files | {_OWN_DIRECTORY + name: content for name, content in _read("src/*.[ch]").items()}
    files = patching.apply_all(_read("patches/*.patch"), files)
    names = [name for name in files if name not in _LIBDQLITE_TEST_FILES]
    return _compile("libdqlite", files, names, [*libdqlite_flags(dependencies), *variant])


def libdqlite_flags(dependencies: list[Path]) -> list[str]:
    includes = [f"-I{part / folder}" for part in dependencies for folder in ("include", "lib")]
    return [*_LIBDQLITE_FLAGS, "-fvisibility=hidden", "-I.", *includes]


def _compile_libuv(files: Files, variant: Variant) -> Path:
    names = [name for name in files if name.count("/") == 1]
    names += [f"src/unix/{name}.c" for name in _LIBUV_UNIX_FILES.split()]
    return _compile("libuv", files, names, ["-std=gnu11", "-Iinclude", "-Isrc", *variant])


def _compile_lz4(files: Files, variant: Variant) -> Path:
    return _compile("lz4", files, [f"lib/{name}.c" for name in ("lz4", "lz4frame", "lz4hc", "xxhash")], [*variant])


def _compile(part: str, files: Files, names: list[str], flags: list[str]) -> Path:
    """Return a folder with `files`, and with an object for each C file among `names`."""
    c_files = {name for name in names if name.endswith(".c")}
    own_files = {name for name in c_files if name.startswith(_OWN_DIRECTORY)}

    def make(target: Path) -> None:
        _write(files, target)
        toolchain.compile_objects(target, sorted(c_files - own_files), flags, target)
        toolchain.compile_objects(target, sorted(own_files), [*flags, *OWN_FLAGS], target)

    entry = cache.entry(part, sources.checksum_of(files), sorted(names), flags, OWN_FLAGS, toolchain.CFLAGS)
    return cache.fill(entry, make)


def _compile_sqlite(sqlite: Source, files: Files, variant: Variant) -> Path:
    """Return a folder with sqlite3.o and include/sqlite3.h, and include/sqlite3.c for checking the appendix."""
    appendix = (_HERE / "sqlite_appendix.c").read_bytes()
    patches = _read(f"{SQLITE_PATCHES[sqlite]}/*.patch")
    is_fallback = sqlite == sources.FALLBACK_SQLITE
    flags = " ".join((*toolchain.CFLAGS, *SQLITE_FLAGS, *(_FALLBACK_FLAGS if is_fallback else ()), *variant))
    features = (*_FALLBACK_FEATURES, "--disable-shared") if is_fallback else _SQLITE_FEATURES
    configure = ("./configure", "--disable-tcl", "--disable-readline", *features, f"CFLAGS={flags}")

    def make(target: Path) -> None:
        # SQLite's build refuses a path with a space. Otherwise prefer the cache, because /tmp may forbid programs.
        is_plain = re.fullmatch(r"[\w./-]+", str(target.resolve()), re.ASCII)
        with tempfile.TemporaryDirectory(dir=target if is_plain else None) as name:
            source = Path(name)
            _write(patching.apply_all(patches, files), source)
            toolchain.run(source, *configure)
            toolchain.run(source, "make", "TOP=.", "sqlite3.c")
            _write({f"include/{file}": (source / file).read_bytes() for file in ("sqlite3.c", "sqlite3.h")}, target)
            with (source / "sqlite3.c").open("ab") as amalgamation:
                amalgamation.write(appendix)
            toolchain.run(source, "make", "TOP=.", "sqlite3.lo" if is_fallback else "sqlite3.o")  # libtool writes both.
            shutil.copy(source / "sqlite3.o", target)

    return cache.fill(cache.entry("sqlite", sqlite.checksum, configure, appendix, *patches.items()), make)


def _read(pattern: str) -> Files:
    return {str(file.relative_to(_HERE)): file.read_bytes() for file in sorted(_HERE.glob(pattern))}


def _write(files: Files, folder: Path) -> None:
    for name, content in files.items():
        file = folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        file.chmod(0o755 if content.startswith(b"#!") else 0o644)
