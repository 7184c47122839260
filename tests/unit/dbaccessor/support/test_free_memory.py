"""The free memory is the least of what the machine and the enclosing cgroups can spare."""

import pytest

from dbaccessor.support import free_memory

MIB = 1 << 20
MACHINE = {"proc/meminfo": "MemTotal: 8388608 kB\nMemAvailable: 4194304 kB\nHugePages_Total: 0\n"}
ZFS = f"9 1 0x01 147 39984 5 7\nname  type data\nc_min  4  {100 * MIB}\nsize  4  {1000 * MIB}\n"


def cgroup(path, limit, used_mib, cached_mib=0):
    directory = f"sys/fs/cgroup/{path}"
    statistics = f"anon 1\nactive_file {cached_mib * MIB // 2}\ninactive_file {cached_mib * MIB // 2}\n"
    files = {"memory.max": f"{limit}\n", "memory.current": f"{used_mib * MIB}\n", "memory.stat": statistics}
    return {f"{directory}/{name}": text for name, text in files.items()}


def old_cgroup(path, limit, used_mib, cached_mib=0):
    statistics = f"active_file 0\ninactive_file 0\ntotal_active_file 0\ntotal_inactive_file {cached_mib * MIB}\n"
    files = {"limit_in_bytes": f"{limit}\n", "usage_in_bytes": f"{used_mib * MIB}\n", "stat": statistics}
    return {f"sys/fs/cgroup/memory/{path}/memory.{name}": text for name, text in files.items()}


@pytest.mark.parametrize(
    ("files", "mib"),
    [
        ({}, None),
        (MACHINE, 4096),
        (MACHINE | {"proc/spl/kstat/zfs/arcstats": ZFS}, 4096 + 900),
        (MACHINE | {"proc/self/cgroup": "0::/a/b\n"} | cgroup("a/b", "max", 100), 4096),
        (MACHINE | {"proc/self/cgroup": "0::/a/b\n"} | cgroup("a/b", "max", 100) | cgroup("a", 1000 * MIB, 700), 300),
        (MACHINE | {"proc/self/cgroup": "1:pids:/x\n0::/\n"} | cgroup("", 1000 * MIB, 990, cached_mib=600), 610),
        (MACHINE | {"proc/self/cgroup": "0::/a\n"} | cgroup("a", 1000 * MIB, 1001), 0),
        (MACHINE | {"proc/self/cgroup": "4:memory:/a\n0::/\n"} | old_cgroup("a", 2**63 - 4096, 100), 4096),
        (MACHINE | {"proc/self/cgroup": "4:memory:/docker/1\n"} | old_cgroup("", 1000 * MIB, 990, cached_mib=600), 610),
        (MACHINE | {"proc/self/cgroup": "\n0::/a\n"} | cgroup("a", 1000 * MIB, 700), 300),
    ],
    ids=[
        *("no /proc", "no cgroup", "ZFS", "no limit", "a parent's limit", "a container's page cache", "over the limit"),
        *("version 1 without a limit", "a container under version 1", "a blank line"),
    ],
)
def test_the_least_amount_counts(tmp_path, files, mib):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    assert free_memory.measure(tmp_path) == (None if mib is None else mib * MIB)


def test_this_machine_can_be_measured():
    assert free_memory.measure() > 16 * MIB
