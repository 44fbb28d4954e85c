"""An agent's configuration.

`settings` declares the settings, apart from those in `moot.gossip.settings`, and `values` parses them from their
written form. `keys` addresses settings by dotted key, variable or option. `files` reads a file into one of the
`trees`, `sources` merges these with variables and options, and `loading.load` turns the result into a `Config`.
`protections` keeps secrets and TLS from getting lost on the way, and `advice` finds probable mistakes.
`identity`, `limits` and `tls` derive what the agent's services need, and `description` reports the result.
"""

from moot.agent.config.settings import Config

__all__ = ["Config"]
