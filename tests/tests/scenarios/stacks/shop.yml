name: shop
x-common: &common
  image: ${IMAGE:?}
  stop_grace_period: 100ms
services:
  db:
    <<: *common
    command: httpd -f -h /run/secrets
    healthcheck: {test: test -e /data/ready, interval: 200ms, start_period: 1h}
    secrets: [password]
    volumes: ["data:/data"]
    networks: [back]
    deploy:
      placement: {constraints: [node.role == manager]}
  migrate:
    <<: *common
    command: "true"
    depends_on:
      db: {condition: service_healthy}
    deploy: {mode: replicated-job}
  web:
    <<: *common
    command: httpd -f -h /www
    depends_on:
      migrate: {condition: service_completed_successfully}
    configs: [{source: page, target: /www/index.html}]
    ports: ["127.0.0.1:8080:80"]
    networks: [back, default]
    deploy: {replicas: 2}
networks:
  back: {internal: true}
volumes:
  data:
secrets:
  password: {file: password.txt}
configs:
  page: {content: $GREETING}
