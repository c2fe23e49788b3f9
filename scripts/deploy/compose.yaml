# A three-node cluster on one machine, with mutual TLS between the nodes. See docs/containers.md.
name: mycorrizal

x-container: &container
  image: mycorrizal:latest
  pull_policy: never # No registry has this image. Build it from the Containerfile.
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  depends_on:
    ca: { condition: service_completed_successfully }
  # On its first start, a node creates its certificate in its own volume.
  entrypoint: [bash, -ec]
  command:
    - |
      [ -e "$$HOSTNAME.tls/node.pem" ] || mycorrizal renew --ca /ca/ca.tls --name "$$HOSTNAME" --dir "$$HOSTNAME.tls"
      exec mycorrizal run
  environment:
    MYCORRIZAL_CONFIG: /etc/mycorrizal/node.lua
    MYCORRIZAL_LISTEN: 0.0.0.0:7946
    MYCORRIZAL_JOIN: n1:7946,n2:7946,n3:7946
    MYCORRIZAL_EXPECT: "3"
  configs:
    - { source: node, target: /etc/mycorrizal/node.lua }
  mem_limit: 1g
  restart: unless-stopped
  stop_grace_period: 1m # A node hands over its shards before it exits.

services:
  # Creates the certificate authority on the first start, and exits.
  ca:
    <<: *container
    entrypoint: [bash, -ec]
    command: ["[ -e ca.tls/ca.key ] || mycorrizal init --name ca"]
    healthcheck: { disable: true }
    volumes: ["ca:/var/lib/mycorrizal"]
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:6381:6379"]
    volumes: ["n1:/var/lib/mycorrizal", "ca:/ca:ro"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:6382:6379"]
    volumes: ["n2:/var/lib/mycorrizal", "ca:/ca:ro"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:6383:6379"]
    volumes: ["n3:/var/lib/mycorrizal", "ca:/ca:ro"]

configs:
  node: { file: ./compose-node.lua }

volumes: { ca: {}, n1: {}, n2: {}, n3: {} }
