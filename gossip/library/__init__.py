"""The library behind `moot.member`. The package `moot` exports its public names.

Each member runs in its own thread, on its own trio loop, whether the program uses asyncio, trio or neither. A busy or
blocked program therefore never delays gossip. Only that thread calls the node (`runner`). Two things cross over:

- The program submits `commands`, and gets a future for each. The two `handles` differ only in how they wait for it.
- The thread turns the node's events into immutable `values`, and puts them into the `view`. The view holds a copy of
  the member list, and feeds the `streams` that the program reads.

`membership` is the entry point, and `arguments` checks what the program passes in.
"""
