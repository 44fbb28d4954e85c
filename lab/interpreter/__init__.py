"""The meaning of each operation, for real and simulated members. Nothing here does I/O."""
