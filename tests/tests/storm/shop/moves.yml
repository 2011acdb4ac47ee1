version: "3.8"

services:
  db:
    image: ${REGISTRY}/db:${DB}
    environment:
      NODE: "{{.Node.Hostname}}"
    secrets: [password]
    volumes:
      - data:/var/lib/postgresql/data
      - ${WITNESS}:/witness
    stop_grace_period: 1m
    deploy:
      restart_policy: {delay: 1s}

  writer:
    image: ${REGISTRY}/db:${DB}
    command: [python3, /writer.py]
    healthcheck: {disable: true}
    secrets: [password]
    volumes:
      - ${WITNESS}:/witness
    deploy:
      mode: global
      restart_policy: {delay: 1s}

volumes:
  data:

secrets:
  password:
    file: password.txt
