# Three agents in an encrypted pool. See ../README.md.
name: moot

x-agent: &agent
  image: moot
  pull_policy: never
  environment:
    MOOT_ENCRYPT: ${MOOT_ENCRYPT:?set it to the output of moot keygen}
    MOOT_TOKEN: ${MOOT_TOKEN:?set it to the output of moot keygen}
    MOOT_LABEL: compose
    MOOT_PROFILE: lan
    MOOT_SERVER_RETRY_JOIN: moot-1,moot-2,moot-3
  healthcheck:
    test: [CMD, moot, info]
    interval: 10s
  # A graceful leave takes up to 5 s.
  stop_grace_period: 15s
  restart: on-failure
  read_only: true
  cap_drop: [ALL]

# The host name is the member's name.
services:
  moot-1:
    <<: *agent
    hostname: moot-1
    volumes: [moot-1:/data]
    ports: ["127.0.0.1:4646:4646"]
  moot-2:
    <<: *agent
    hostname: moot-2
    volumes: [moot-2:/data]
  moot-3:
    <<: *agent
    hostname: moot-3
    volumes: [moot-3:/data]

volumes:
  moot-1:
  moot-2:
  moot-3:
