"""The gossip protocol. Every part of moot imports this package, so the check for Windows is here."""

import sys

# Every part of moot imports this package.
if sys.platform == "win32":
    raise ImportError(
        "moot runs on Linux and macOS. On Windows, install it inside WSL: "
        "https://learn.microsoft.com/windows/wsl/install"
    )
