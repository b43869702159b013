# Runs all programs, reachable only from this machine: scripts/package --only images, then docker compose up
#
#   redis-cli set apples 5           the hash table, as three replicated nodes at the ports 6379, 6380 and 6381
#   curl localhost:5000/home         the balancer, in front of three demo replicas
#   http://localhost:8000/ui/        functions, on three services behind a balancer, with the hash table as their store
#   http://localhost:3001/           jobs
#   http://localhost:7999/           waves
#   docker compose run --rm loadgen  load for the hash table, for ten seconds

x-ringwise: &ringwise
  # Docker 25 and later block io_uring, so the programs use epoll. These two lines allow io_uring:
  # security_opt: ["seccomp=./seccomp.json"]
  # cap_add: [IPC_LOCK]
  environment: &open
    # There is no authentication, so the ports are published only on this machine.
    RINGWISE_INSECURE_OPEN: "true"
  restart: on-failure

services:
  dht:
    <<: *ringwise
    image: ringwise-dht
    # The first node creates the key file, and the others are restarted if they look for it too early. A container's address can
    # change, so the nodes announce their names. All nodes have the same --join, so a node that has lost its volume waits for the
    # others instead of creating an empty cluster. The first start therefore needs all three.
    command: serve --key-file /key/cluster.key --advertise dht --join dht:6379,dht-2:6379,dht-3:6379
    # A node that has been removed from the cluster exits with status 2 on every start. Docker cannot exempt one status from
    # restarts, so their number is limited.
    restart: on-failure:20
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:9121:9121"]
    volumes: ["dht:/data", "dht-key:/key"]
  dht-2:
    <<: *ringwise
    image: ringwise-dht
    command: serve --key-file /key/cluster.key --advertise dht-2 --join dht:6379,dht-2:6379,dht-3:6379
    restart: on-failure:20
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:9122:9121"]
    volumes: ["dht-2:/data", "dht-key:/key"]
    depends_on: [dht]
  dht-3:
    <<: *ringwise
    image: ringwise-dht
    command: serve --key-file /key/cluster.key --advertise dht-3 --join dht:6379,dht-2:6379,dht-3:6379
    restart: on-failure:20
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:9123:9121"]
    volumes: ["dht-3:/data", "dht-key:/key"]
    depends_on: [dht]
  replica:
    <<: *ringwise
    image: ringwise-replica
    deploy: { replicas: 3 }
  balancer:
    <<: *ringwise
    image: ringwise-balancer
    environment: { <<: *open, RINGWISE_REPLICA_ADDRESS: "replica:5000" }
    ports: ["127.0.0.1:5000:5000"]
    # A stop may take twice the drain timeout of 60 s, but Docker would kill the balancer after 10 s.
    stop_grace_period: 130s
    depends_on: [replica]
  faas:
    <<: *ringwise
    image: ringwise-faas
    # Each service has its own workers. Kill a service or a dht node, and the others finish its tasks. Database 1 keeps the
    # tasks apart from the keys of other clients.
    command: serve --store redis+sentinel://dht:6379,dht-2:6379,dht-3:6379/mymaster/1 --workers 2 --host-name faas
    # Running tasks may take 80 s to finish, but Docker would kill the service after 10 s.
    stop_grace_period: 90s
    deploy: { replicas: 3 }
    depends_on: [dht, dht-2, dht-3]
  faas-balancer:
    <<: *ringwise
    image: ringwise-balancer
    command: serve --replica-address faas:8000 --health-path /healthz --response-timeout 90s
    ports: ["127.0.0.1:8000:5000"]
    stop_grace_period: 130s
    depends_on: [faas]
  scheduler:
    <<: *ringwise
    image: ringwise-scheduler
    ports: ["127.0.0.1:3001:3001"]
    volumes: ["scheduler:/data"]
    # Jobs get 80 s to finish, but Docker would kill them after 10 s.
    stop_grace_period: 90s
  waves:
    <<: *ringwise
    image: ringwise-waves
    ports: ["127.0.0.1:7999:7999"]
  loadgen:
    <<: *ringwise
    image: ringwise-loadgen
    command: run redis://dht:6379
    profiles: [load]

volumes: { dht: {}, dht-2: {}, dht-3: {}, dht-key: {}, scheduler: {} }
