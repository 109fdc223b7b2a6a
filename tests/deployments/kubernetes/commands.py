"""Runs programs, and waits for conditions."""

import subprocess
import time
from collections.abc import Callable


class Failure(Exception):
    """A case has failed."""


class CommandFailure(Failure):
    """A program has exited with an error."""

    def __init__(self, command: tuple[str, ...], output: str) -> None:
        super().__init__(f"{' '.join(command)} failed:\n{output}")
        self.output = output


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


def run(*command: str, stdin: str = "") -> str:
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise CommandFailure(command, (result.stdout + result.stderr).strip())
    return result.stdout


def note(text: str) -> None:
    print(f"  {time.strftime('%H:%M:%S')} {text}", flush=True)


def wait[T](what: str, seconds: int, poll: Callable[[], T | None]) -> T:
    """Returns the first true result of `poll`. A network error counts as a false one."""
    deadline = time.monotonic() + seconds
    while True:
        last_error = ""
        try:
            if result := poll():
                return result
        except OSError as error:
            last_error = f": {error}"
        require(time.monotonic() < deadline, f"waited {seconds} s for {what}{last_error}")
        time.sleep(2)
