# Three nodes on one machine, to try it and for tests. Build the image first, as the Dockerfile says. Then:
#
#   docker compose -f deploy/compose.yml up
#
# The nodes discover each other by DNS, also when a restart gives them new addresses. Only this machine can reach them,
# so they need no cluster secret and no tokens.
name: pipelinedht

x-node: &node
  image: pipelinedht
  restart: unless-stopped
  stop_grace_period: 45s # a node first hands its primaries over, for up to 30 s
  environment: &environment
    DHT_HOST: 0.0.0.0
    DHT_JOIN: peer1:9876,peer2:9876,peer3:9876
    DHT_BOOTSTRAP_EXPECT: peer1,peer2,peer3 # a node that has lost its volume cannot start a second cluster
    DHT_INSECURE: "true"

services:
  peer1:
    <<: *node
    environment: {<<: *environment, DHT_NAME: peer1, DHT_ADVERTISE: "peer1:9876"}
    ports: ["127.0.0.1:9876:9876"]
    volumes: ["peer1:/data"]
  peer2:
    <<: *node
    environment: {<<: *environment, DHT_NAME: peer2, DHT_ADVERTISE: "peer2:9876"}
    ports: ["127.0.0.1:9877:9876"]
    volumes: ["peer2:/data"]
  peer3:
    <<: *node
    environment: {<<: *environment, DHT_NAME: peer3, DHT_ADVERTISE: "peer3:9876"}
    ports: ["127.0.0.1:9878:9876"]
    volumes: ["peer3:/data"]

volumes: {peer1: , peer2: , peer3: }
