# The programs are those of the host, so the image has little more than the application.
x-programs: &programs
  build: base
  init: true
  env_file: programs.env
  deploy: {placement: {constraints: [node.platform.os==linux]}}
x-usr: &usr /usr:/usr:ro

services:
  db:
    <<: *programs
    user: postgres
    stop_signal: SIGINT
    command: >
      sh -c "[ -e /data/PG_VERSION ] || { initdb -N --no-locale /data; echo host all all all trust >>/data/pg_hba.conf; };
      exec postgres -D /data -k /data -h 0.0.0.0"
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 2m, start_interval: 1s}
    volumes: [*usr, "./pgdata:/data"]
  redis:
    <<: *programs
    command: redis-server --protected-mode no --dir /data
    volumes: [*usr, /data]
  migrate:
    <<: *programs
    build: .
    command: python3 /app.py migrate
    depends_on: {db: {condition: service_healthy}}
    volumes: [*usr]
  app:
    <<: *programs
    build: .
    command: python3 /app.py serve
    healthcheck: {test: "bash -c ': </dev/tcp/127.0.0.1/8000'", interval: 1s, start_period: 1m, start_interval: 200ms}
    depends_on:
      migrate: {condition: service_completed_successfully}
      redis: {condition: service_started}
    volumes: [*usr, "uploads:/uploads"]
  nginx:
    <<: *programs
    command: nginx -e stderr -c /etc/nginx.conf
    depends_on: [app]
    volumes: [*usr, "./nginx.conf:/etc/nginx.conf:ro", "uploads:/uploads:ro"]
    x-weft-routes: ["shop.example.com:80"]

volumes:
  uploads: {x-weft-shared: true}
