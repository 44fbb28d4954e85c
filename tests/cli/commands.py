"""Run `moot` commands inside the test process."""

import sys
import warnings
from subprocess import CompletedProcess

from click.testing import CliRunner

from moot.agent import main


def moot(*arguments: str, stdin: str | bytes = "", **environment: str) -> CompletedProcess[str]:
    """Run a command inside this process, with `stdin` on its standard input."""
    with CliRunner(env=environment).isolation(stdin) as (output, errors, _), warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)  # files stay open, and clusters may outlive the command
        try:
            code = main.run(arguments)
        except SystemExit as end:  # shell completion exits this way
            code = int(end.code or 0)
        for stream in (sys.stdout, sys.stderr):
            stream.flush()
        return CompletedProcess(arguments, code, output.getvalue().decode(), errors.getvalue().decode())


def complete(line: str, **environment: str) -> list[str]:
    """The completions that bash offers for a command line."""
    done = moot(_MOOT_COMPLETE="bash_complete", COMP_WORDS=line, COMP_CWORD=str(line.count(" ")), **environment)
    return [item.removeprefix("plain,") for item in done.stdout.split()]
