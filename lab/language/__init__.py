"""What a user can say: clusters, selectors, operations, goals and scenarios. Nothing here does I/O."""
