"""The process that carries packets between members in namespaces, and applies the faults to them.

Start with `switch`. The supervisor's end is `switch_process`.
"""
