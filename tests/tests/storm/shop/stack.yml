version: "3.8"

services:
  proxy:
    image: ${REGISTRY}/proxy:${PROXY}
    ports: ["80:80"]
    configs:
      - {source: nginx, target: /etc/nginx.conf}
    networks: [front]
    depends_on: [app]
    deploy:
      replicas: 2
      update_config: {order: start-first, failure_action: pause}

  app:
    image: ${REGISTRY}/app:${APP}
    secrets: [password]
    networks: [front, back]
    depends_on: [db, cache]
    deploy:
      replicas: 3
      resources:
        limits: {memory: 128M}
        reservations: {memory: 32M}
      update_config: {order: start-first, monitor: "${MONITOR}", failure_action: rollback}
      rollback_config: {order: start-first}
      restart_policy: {condition: on-failure, delay: 1s}

  # No constraint ties the database to the node that has its volume.
  db:
    image: ${REGISTRY}/db:${DB}
    environment:
      NODE: "{{.Node.Hostname}}"
    secrets: [password]
    volumes:
      - data:/var/lib/postgresql/data
      - ${WITNESS}:/witness
    networks: [back]
    stop_grace_period: 1m
    deploy:
      restart_policy: {delay: 1s}

  cache:
    image: ${REGISTRY}/cache:${CACHE}
    networks: [back]
    deploy:
      update_config: {order: start-first}
      restart_policy: {delay: 1s}

networks:
  front:
  back:
    internal: true
    driver_opts: {encrypted: ""}

volumes:
  data:

secrets:
  password:
    file: password.txt

configs:
  nginx:
    file: nginx.conf
