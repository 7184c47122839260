"""A node in the program's own process has the SQL functions of the frameworks that the program imports."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, pathlib, sys
from dbaccessor import DbAccessor, ownconf

async def main(folder, when):
    ownconf.write(folder, "0", {"0": "127.86.0.1"}, cluster="shop", found=True, tls="off")
    if when == "before":
        import dbaccessor.frameworks.dialect
    async with DbAccessor(folder) as accessor:
        import dbaccessor.frameworks.dialect
        await accessor.create_database("shop", ())
        print((await accessor.database("shop").read("SELECT 'abc' REGEXP 'b'")).scalar())

asyncio.run(main(pathlib.Path(sys.argv[1]), sys.argv[2]))
"""


@pytest.mark.parametrize("when", ["before", "after"])
def test_the_dialect_gives_regexp_to_a_node_in_its_process(tmp_path, when):
    assert subprocess.check_output([sys.executable, "-c", PROGRAM, tmp_path, when], text=True, timeout=30) == "1\n"
