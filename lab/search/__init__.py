"""Many runs: to find failures, to shrink them, and to compare settings."""
