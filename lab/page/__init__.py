"""The live page shows a running pool or a recorded run, and can inject faults into a local cluster.

Python decides what the records mean (`commentary`), and the JavaScript in `assets` draws them. Start with `server`.
"""
