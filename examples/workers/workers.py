"""Workers that count the jobs they have done, and a command that asks all of them with one query.

    python workers.py work --name a
    python workers.py work --name b
    python workers.py ask

`ask` prints a line for each live worker, and exits with 1 unless all of them respond.
"""

import argparse
import asyncio
import json
import os
import random
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path

import moot

WORKER = {"role": "worker"}


class Worker:
    def __init__(self, me: moot.AsyncHandle) -> None:
        self.me = me
        self.jobs_done = 0

    async def do_jobs(self) -> None:
        while True:
            await asyncio.sleep(random.uniform(0.1, 0.5))  # real work goes here
            self.jobs_done += 1

    async def answer_queries(self) -> None:
        async for query in self.me.queries():
            if query.name == "progress":
                await self.me.respond(query, str(self.jobs_done))

    async def save_workers(self, path: Path) -> None:
        """Keep the workers' statuses in a file, for other programs to read."""
        async for _ in self.me.watch():
            statuses = {worker.name: worker.status for worker in self.me.members(tags=WORKER)}
            await asyncio.to_thread(replace_file, path, json.dumps(statuses))


def replace_file(path: Path, text: str) -> None:
    temporary = path.with_suffix(".tmp")
    temporary.write_text(text)
    temporary.replace(path)


async def work(name: str, host: str, join: list[str], status_file: Path | None) -> None:
    must_stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, must_stop.set)
    async with moot.member(name, bind=host, join=join, tags=WORKER) as me, asyncio.TaskGroup() as group:
        worker = Worker(me)
        tasks = [group.create_task(worker.do_jobs()), group.create_task(worker.answer_queries())]
        if status_file:
            tasks.append(group.create_task(worker.save_workers(status_file)))
        await must_stop.wait()
        for task in tasks:
            task.cancel()


async def ask(host: str, join: list[str]) -> int:
    async with moot.member(f"ask-{socket.gethostname()}-{os.getpid()}", bind=host, port=0, join=join) as me:
        workers = [worker.name for worker in me.members(status="alive", tags=WORKER)]
        responses = await me.query("progress", tags=WORKER)
        for name in workers:
            print(f"{name}: {int(responses[name])} jobs" if name in responses else f"{name}: no response")
    if not workers:
        print("found no workers", file=sys.stderr)
    return 0 if workers and responses.keys() >= set(workers) else 1


parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("command", choices=["work", "ask"])
parser.add_argument("--name", default=socket.gethostname(), help="the worker's name")
parser.add_argument("--host", default="127.0.0.1", help="the IP address to listen on")
parser.add_argument("--join", action="append", help="the gossip address of a worker; by default, this host")
parser.add_argument("--status-file", type=Path, help="where the worker saves the statuses of all workers")
options = parser.parse_args()
seeds = options.join or [options.host]
if options.command == "ask":
    sys.exit(asyncio.run(ask(options.host, seeds)))
with suppress(KeyboardInterrupt):
    asyncio.run(work(options.name, options.host, seeds, options.status_file))
