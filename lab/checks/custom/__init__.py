"""Support for the checkers that users write.

Start with `run`, which is what such a checker sees. `loading` imports and calls it.
"""
