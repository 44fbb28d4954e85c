"""The handlers of the HTTP API's endpoints.

`moot.http.routes` says which request reaches which handler. Start with `agent_api`, which has Nomad's endpoints.
"""
