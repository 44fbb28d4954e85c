"""A bounded model check of the membership rules, on three real protocol cores.

The peers `a` and `b` keep running, while `x` is stopped, removed and restarted. `process` drives one core, `pool`
says what can happen next, and `search` tries all of that.
"""
