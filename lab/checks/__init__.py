"""Checkers, which turn a history into verdicts."""
