"""Small tools that several parts of moot share, such as durations, text and safe decoding.

A module belongs here only if it imports no other part of moot. Start with `errors`.
"""

import sys

# Every part of moot imports this package.
if sys.platform == "win32":
    raise ImportError(
        "moot runs on Linux and macOS. On Windows, install it inside WSL: "
        "https://learn.microsoft.com/windows/wsl/install"
    )
