"""The files that describe finished runs: `summary.md`, the index of pages, and JUnit XML.

All text for the reader of a bug report belongs here, and so does the filter for secrets. Start with
`report`.
"""
