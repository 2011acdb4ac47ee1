FROM debian:bookworm
RUN apt-get update \
 && apt-get install -y --no-install-recommends python3-psycopg2 python3-pymysql python3-redis
