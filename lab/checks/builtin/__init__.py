"""The checkers that come with moot.

`moot.lab.checks.registry` lists them, so that scenarios can name them. Start with `detection`, which is a typical
check with a deadline.
"""
