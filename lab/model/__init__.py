"""The lab's vocabulary: operations, goals, views, histories and scenarios. Nothing here performs I/O."""
