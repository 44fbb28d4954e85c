"""Follows the servers that have a vote in Raft, and notes when they had no majority or no leader.

- `configuration` holds the voters, and counts those that can vote.
- `reported` reads them from the servers that report `raft_peers`.
- `computed` derives them from the member lists of all other servers.
- `voters` passes each record of a run to these.
- `changes` notes who gained or lost a vote, and when.
- `losses` keeps the record for `quorum`, the timeline and the page.

Other programs admit members in other ways than Raft does, so nothing here may excuse a wrong view or value.
"""
