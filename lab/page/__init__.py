"""The live page shows a running pool or a recorded run, and can inject faults into a local cluster."""
