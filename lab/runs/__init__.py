"""One run of a scenario: it is loaded, its random steps are drawn, and it is played on real or simulated members.

The built-in scenarios are in the folder `scenarios`. Start with `play`.
"""
