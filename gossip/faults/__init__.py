"""Network and member faults: their effects, and the operations that inject them."""
