"""An agent's configuration.

`settings` declares every setting, and `values` parses each from its written form. `keys` addresses settings by dotted
key, variable or option. `files.load` reads all sources into a `Config`, and `advice` finds probable mistakes in it.
`identity`, `limits` and `tls` derive what the agent's services need, and `description` reports the result.
"""

from moot.agent.config.settings import Config

__all__ = ["Config"]
