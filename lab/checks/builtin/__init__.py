"""The checkers that scenarios can name."""
