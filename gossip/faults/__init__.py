"""What a fault does to a message or a clock.

The simulator and both of the lab's networks apply the same rules, which are in `model`.
"""
