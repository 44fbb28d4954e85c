"""The programs that can run in a cluster. Each implements `moot.lab.programs.program.Program`."""
