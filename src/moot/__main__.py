"""`python -m moot` and the `moot` console script."""

import gc
from typing import NoReturn


def main() -> NoReturn:
    # Garbage collection during the imports would account for a sixth of the run time of `moot members`.
    gc.disable()
    from moot.cli.main import main

    gc.freeze()
    gc.enable()
    main()


if __name__ == "__main__":
    main()
