# shellcheck shell=bash
# discovers ADDRESS: checks that Prometheus finds a task through /run/docker.sock.
discovers() {
  # All targets are dropped, so that Prometheus lists them without scraping.
  cat >prometheus.yml <<END
scrape_configs:
  - job_name: tasks
    relabel_configs: [{action: drop}]
    dockerswarm_sd_configs: [{host: "unix:///run/docker.sock", role: tasks, refresh_interval: 1s}]
END
  prometheus --config.file prometheus.yml --storage.tsdb.path tsdb --web.listen-address 127.0.0.1:9090 &>prometheus.out &
  local pid=$! code=0
  eventually prints "*\"__address__\":\"$1\"*shop_web*" fetch 127.0.0.1:9090/api/v1/targets || code=$?
  kill "$pid"
  wait "$pid" || true
  return "$code"
}
