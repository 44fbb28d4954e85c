"""Decides which checks apply to a run, and whether each of them passes.

A check tests one thing about a run, such as how quickly crashes are detected. A checker is the code behind a check.
It reads the history, and asks `moot.lab.world` what really happened. Start with `judge`, and go on to `properties`.
"""
