"""Run `moot` commands inside the test process."""

import signal
import sys
import warnings
from subprocess import CompletedProcess

from click.testing import CliRunner

from moot.cli import main
from tests.interop.pools import SerfAgent
from tests.support.agents import Agent


def moot(*arguments: str, stdin: str | bytes = "", **environment: str) -> CompletedProcess[str]:
    """Run a command inside this process, with `stdin` on its standard input."""
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    with CliRunner(env=environment).isolation(stdin) as (output, errors, _), warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)  # files stay open, and clusters may outlive the command
        try:
            code = main.run(arguments)
        except SystemExit as end:  # shell completion exits this way
            code = int(end.code or 0)
        finally:  # `cluster run` leaves signals blocked, which the processes of later tests would inherit
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        for stream in (sys.stdout, sys.stderr):
            stream.flush()
        return CompletedProcess(arguments, code, output.getvalue().decode(), errors.getvalue().decode())


def complete(line: str, **environment: str) -> list[str]:
    """The completions that bash offers for a command line."""
    done = moot(_MOOT_COMPLETE="bash_complete", COMP_WORDS=line, COMP_CWORD=str(line.count(" ")), **environment)
    return [item.removeprefix("plain,") for item in done.stdout.split()]


def ask(agent: Agent | SerfAgent, *arguments: str, code: int = 0, stdin: str | bytes = "") -> str:
    """Run a command against an agent. Returns stdout, or stderr if the expected exit code is not 0."""
    done = moot(*arguments, "--address", agent.api.url, stdin=stdin)
    assert done.returncode == code, done
    return done.stderr if code else done.stdout
