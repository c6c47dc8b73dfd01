# SPDX-License-Identifier: MIT OR Apache-2.0
"""`run_examples.py PAGE` runs the examples of a version of docs/python.md under conclave-local.

The first example is a program for three nodes. The others define async functions that use its
variables.
"""

import ast
import asyncio
import inspect
import re
import subprocess
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import conclave

LIMIT_SECONDS = 120


async def run_copy(program: str) -> None:
    """Run the program until it leads, and then kill it so that the next copy takes over."""
    copy = await asyncio.create_subprocess_exec(
        sys.executable, "-u", "-c", program, stdout=subprocess.PIPE
    )
    assert copy.stdout
    try:
        for expected in rb"locked with token \d+\n", rb"leading with token \d+\n":
            line = await copy.stdout.readline()
            assert re.fullmatch(expected, line), f"expected {expected!r}, but got {line!r}"
    finally:
        if copy.returncode is None:
            copy.kill()
        await copy.wait()


async def run_until_leader(example: Coroutine[Any, Any, object]) -> None:
    """Run the example until it ends or leads the manual's election."""
    election = conclave.Election(conclave.Lockspace("apps"), "scheduler")
    while (former := await election.leader_async()) is not None:
        await election.wait_changed_async(former)
    tasks = [asyncio.create_task(example), asyncio.create_task(election.wait_changed_async(None))]
    done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in pending:
        task.cancel()
    for task in done:
        task.result()


async def run_functions(program: str, example: str) -> None:
    """Call each function of the example, with the imports and variables of the program."""
    module = ast.parse(program)
    module.body = [node for node in module.body if isinstance(node, ast.Import | ast.Assign)]
    names: dict[str, Any] = {}
    exec(ast.unparse(module) + "\n" + example, names)  # noqa: S102
    for function in filter(inspect.isfunction, names.values()):
        if inspect.isasyncgenfunction(function):
            async for held in function():
                await held.token_async()
        else:
            await run_until_leader(function())


async def run_all(page: str) -> None:
    program, *others = re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    await asyncio.gather(*(run_copy(program) for _ in range(3)))
    for example in others:
        await run_functions(program, example)


if __name__ == "__main__":
    asyncio.run(asyncio.wait_for(run_all(Path(sys.argv[1]).read_text()), LIMIT_SECONDS))
