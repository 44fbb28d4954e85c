"""memberlist's protocol: SWIM with Lifeguard's extensions, as a sans-I/O state machine.

**Failure detection** (`probe`). Once per interval each member pings one other member, visiting all of them in random
order. If no ack arrives by any route (directly, through other members or over TCP), the target becomes *suspect*. It
may still be alive, since the fault may be on our side.

**Suspicion** (`member_state`). The suspicion is broadcast. A suspect that is alive *refutes* it by announcing a
higher *incarnation*, a number that only the member itself raises. A suspect that fails to do so is declared dead
after a timeout. Lifeguard shortens the timeout as other members confirm the suspicion, and slows down our own probes
while our network or CPU seems to be the problem.

**Gossip** (`gossip`). Broadcasts travel in packets of their own and piggyback on pings, up to a retransmit limit.

**Push/pull** (`push_pull`). Members exchange their whole tables over TCP, when they join and at intervals. This
repairs what gossip missed.

Start with `core`, the entry point. `effects` defines what the driver (the code that performs I/O) must do, and
`delegate` defines the callbacks into the layer above (Serf).

Sources: SWIM (Das, Gupta, Motivala, DSN 2002), Lifeguard (Dadgar, Phillips, Currey, 2018), and memberlist, whose
behaviour takes precedence where they differ. Deliberate differences from memberlist are marked "Deviation".
"""
