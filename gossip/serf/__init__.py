"""Serf's protocol on top of SWIM: member status, user events and queries.

SWIM detects which members answer, but cannot distinguish a crash from a leave, because the message that announces a
leave may be lost. Serf adds *intents*: a member announces that it has joined or is about to leave, and an operator
declares that a failed member has left. Intents are gossiped, ordered by a *Lamport clock* (`lamport`), and compared
with the last intent applied to that member (`membership`). A member that stops answering after a leave intent has
*left*, as has one that announces its own death. Any other has *failed*, and the agent tries to reconnect for a day.

An operator can also *prune* a member, which removes it from the member list. Gossip and push/pulls do not bring the
member back unless it is still running.

User events and queries are gossiped in the same way (`user_events`, `received_queries`, `sent_queries`). A buffer of
recent Lamport times detects duplicates. Messages wait in three broadcast queues (`context`).

`core` is the entry point: it dispatches messages and events to the other modules. Deliberate differences from
HashiCorp's Serf are marked "Deviation". In this package, "the program" is the code that embeds the member, and "the
driver" is the code that provides its clock and network.
"""
