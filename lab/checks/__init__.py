"""Decides what is promised, by when, and which promises apply to a run.

Checkers turn a history into verdicts, and ask `moot.lab.world` what was true. Start with `judge`, the one function
that judges a run, and go on to `properties`.
"""
