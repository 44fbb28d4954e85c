"""An agent's configuration.

`settings` declares the settings, apart from those in `moot.gossip.settings`, and `values` parses them from their
written form. `keys` addresses settings by dotted key, variable or option. `files.load` reads all sources into a
`Config`, and `advice` finds probable mistakes in it.
`identity`, `limits` and `tls` derive what the agent's services need, and `description` reports the result.
"""

from moot.agent.config.settings import Config

__all__ = ["Config"]
