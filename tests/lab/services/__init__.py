"""Small services of three designs, which the default checks must tell from their planted bugs.

Each script lists its bugs. To try one:

    PLANTED_BUG=never-reconnects moot lab explore --program tests/lab/services/swim.toml --speed 5
"""
