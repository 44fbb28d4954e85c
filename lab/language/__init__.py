"""The language in which users describe an experiment: clusters, selectors, operations, goals and scenarios.

Their types and their written forms belong here, and their effects in `moot.lab.interpreter`. Start with `scenario`,
and then read `operations`.
"""
