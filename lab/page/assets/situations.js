// Problems that a pool can have. Keep the object valid JSON: `moot why` and force-leave read it too.
export const SITUATIONS = {
  "alone": {
    "is": "alone, because it could not join a pool",
    "why": "Check that the join address is a running member's gossip address, and that the key and label match.",
    "run": "moot join ADDRESS"
  },
  "leaderless": {
    "is": "unable to reach a leader, so writes through it fail",
    "why": "If other agents say the same, start or reconnect servers until more than half reach each other.",
    "run": ""
  },
  "missing": {
    "is": "listed as left, so the cluster has fewer servers than it expects",
    "why": "Autopilot marks a crashed server as left. Start the server again, or replace it.",
    "run": ""
  },
  "unheard": {
    "is": "receiving no answers from the other members",
    "why": "Check the address that it advertises, its link and its firewall.",
    "run": ""
  },
  "split": {
    "is": "listed as left, but still running",
    "why": "Agents do not contact members that left. Make one side join the other.",
    "run": "moot join {address}"
  },
  "failed": {
    "is": "failed",
    "why": "Start the agent again, or mark it as left if it is gone for good.",
    "run": "moot force-leave {names}"
  },
  "cut": {
    "is": "failed, but still running",
    "why": "Messages are lost, or the key or label differs. Try to join it; the error names the cause.",
    "run": "moot join {address}"
  },
  "silent": {
    "is": "alive, but not answering",
    "why": "Packets are lost on the way, or the agent is paused or overloaded.",
    "run": "moot view {names}"
  },
  "udp": {
    "is": "answering over TCP, but not over UDP",
    "why": "A firewall probably blocks UDP.",
    "run": "moot view {names}"
  },
  "address": {
    "is": "advertising an address that others cannot reach",
    "why": "Restart the agent with the right --advertise.",
    "run": ""
  },
  "lost": {
    "is": "using an address that is no longer on this host",
    "why": "Other members cannot reach it. Restore the address, or restart the agent with the new one.",
    "run": ""
  },
  "forced": {
    "is": "still running, so it refuted a force-leave",
    "why": "Stop that agent first, or ask it to leave.",
    "run": "moot leave --address {host}"
  },
  "refuting": {
    "is": "repeatedly refuting suspicions",
    "why": "It is overloaded, pauses occasionally, or has a lossy link.",
    "run": "moot events --since 5m --member {names}"
  },
  "accusing": {
    "is": "accusing running members",
    "why": "It probably does not receive their answers.",
    "run": "moot why --address {host}"
  },
  "key": {
    "is": "using another key",
    "why": "Restart the agent with the key of this pool.",
    "run": "moot keys list --show"
  },
  "label": {
    "is": "using another label",
    "why": "Restart the agent with the --label of this pool.",
    "run": "moot info"
  },
  "stranger": {
    "is": "contacting this agent, but is not a member, and was refused",
    "why": "It may belong to another pool. Remove this agent's address there, unless it was meant to join.",
    "run": ""
  },
  "name": {
    "is": "a name that two agents use",
    "why": "Restart one of them with another --node.",
    "run": ""
  },
  "id": {
    "is": "using the same node id",
    "why": "Delete the node-id file below one agent's data directory, and restart it.",
    "run": ""
  }
};
