"""Clients of the HTTP API.

They load neither trio nor the engine, so that commands start fast. Start with `api`.
"""
