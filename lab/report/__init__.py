"""The files that describe finished runs: pages, `summary.md` and JUnit XML."""
