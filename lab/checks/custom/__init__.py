"""The checkers that users write."""
