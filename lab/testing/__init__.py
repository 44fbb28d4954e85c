"""Clusters for users' tests, of real agents or of simulated ones.

The module `moot.testing` exports them. Start with `base`, which has the methods that they share.
"""
