"""Many runs of one scenario: to find failures, to shrink them, and to compare settings."""
