"""The code that runs in the supervisor's process. Commands reach it through `moot.lab.cluster.client`."""
