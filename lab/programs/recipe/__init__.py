"""Any program as a member of a cluster, described by a TOML file. `docs/reference/recipes.md` is the reference.

`model` has the types, `file` loads and checks a recipe, and `program` runs it. Loading runs no code.
"""
