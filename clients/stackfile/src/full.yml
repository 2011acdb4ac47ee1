services:
  db:
    image: postgres
    scale: 2
    restart: on-failure:3
    mem_limit: 1g
    mem_reservation: 512m
    memswap_limit: 2g
    pids_limit: 100
    cpu_shares: 512
    cpu_quota: 50000
    cpu_period: 100000
    cpuset: 0-1
    shm_size: 256m
    oom_score_adj: -100
    pid: host
    privileged: true
    devices: [/dev/fuse]
    gpus: all
    deploy:
      endpoint_mode: dnsrr
  web:
    image: nginx:1.27
    entrypoint: /start
    command: serve --port 80
    depends_on: [db]
    environment:
      MODE: live
    labels:
      role: web
    hostname: web-{{.Task.Slot}}
    user: www
    group_add: [audio]
    working_dir: /srv
    init: true
    read_only: true
    tty: true
    stdin_open: true
    stop_signal: SIGQUIT
    stop_grace_period: 1m30s
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    security_opt: ["no-new-privileges:true"]
    sysctls: [net.core.somaxconn=1024]
    dns: 192.0.2.53
    dns_search: example.org
    dns_opt: ["ndots:2"]
    extra_hosts: [mail=192.0.2.25]
    tmpfs: /run
    ulimits:
      nofile: 1024
    healthcheck:
      test: wget -q localhost
      interval: 5s
      timeout: 1s
      start_period: 1m
      start_interval: 2s
      retries: 2
    logging:
      driver: json-file
      options:
        max-size: 1m
    networks:
      back:
        aliases: [www]
      edge:
    ports:
      - target: 80
        published: "8080"
        host_ip: 127.0.0.1
        protocol: tcp
        mode: host
    volumes:
      - type: volume
        source: data
        target: /data
        read_only: true
      - type: tmpfs
        target: /tmp
        tmpfs:
          size: 10m
          mode: 01777
    secrets:
      - source: key
        uid: "33"
        gid: "33"
        mode: 0440
    configs: [page]
    deploy:
      mode: replicated
      replicas: 3
      labels: [tier=front]
      placement:
        constraints: [node.role == worker]
        preferences:
          - spread: node.labels.zone
        max_replicas_per_node: 1
      resources:
        limits:
          cpus: 0.5
          memory: 50M
          pids: 100
        reservations:
          cpus: "0.25"
          memory: 20M
      restart_policy:
        condition: on-failure
        delay: 1s
        max_attempts: 3
        window: 2m
      update_config:
        parallelism: 2
        delay: 10s
        order: start-first
        monitor: 30s
        max_failure_ratio: 0.1
      rollback_config:
        order: stop-first
        failure_action: continue
  worker:
    image: worker
    network_mode: host
    ipc: host
    cpus: 2
networks:
  back:
    driver: overlay
    driver_opts:
      mtu: 1400
    internal: true
    attachable: true
    enable_ipv6: true
    ipam:
      driver: acme/ipam:2
      options:
        zone: a
      config:
        - subnet: 10.9.0.0/24
          ip_range: 10.9.0.0/25
          gateway: 10.9.0.1
  edge:
    external: true
volumes:
  data:
    driver: local
    driver_opts:
      type: tmpfs
      device: tmpfs
secrets:
  key:
    name: key-v2
    content: hunter2
configs:
  page:
    content: hello
    template_driver: golang
