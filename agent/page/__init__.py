"""The live page shows a running pool or a recorded run, and can break and repair a local cluster."""
