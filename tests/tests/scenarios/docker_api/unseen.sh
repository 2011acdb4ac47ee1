#!/bin/bash
# Each setting that Docker's clients do not know, against each of their commands that sends a whole service.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

docker swarm init --advertise-addr 10.99.0.1 >/dev/null
"$WEFT" node update --availability pause n1
"$WEFT" service create -d --name web -p 127.0.0.1:7001:80 --mount src=data,dst=/d,volume-subpath=part,shared=true \
  --egress none --readiness --health-cmd true --oom-score-adj 7 "$IMAGE" sleep 1000
settings() {
  "$WEFT" service inspect -f '{{json .Spec}}' web | grep -oE '127\.0\.0\.1|"part"|"Egress":\[\]|"Readiness":true|"OomScoreAdj":7' | sort
}
before=$(settings)
[ "$(wc -l <<<"$before")" -ge 5 ]
for command in 'scale -d web=2' 'update -d --env-add A=1 web' 'update -d --publish-rm 80 --publish-add 7001:81 web' \
  'update -d --publish-rm 81 --publish-add 7002:81 web' 'rollback -d web'; do
  # shellcheck disable=SC2086 # the words of the command
  docker service $command
  diff <(echo "$before") <(settings)
done

stack() {
  echo "$2" >password
  echo "{version: '3.9', services: {db: {image: '$IMAGE', secrets: [key]}}, secrets: {key: {name: shared, file: password}}}" >stack.yml
  docker stack deploy -c stack.yml "$1"
}
stack shop first
stack shop second
gives 1 '*already exists in the stack shop*' stack blog third

"$WEFT" node update --availability active n1
echo "{version: '3.9', services: {web: {image: '$IMAGE', command: sleep 1000}}}" >blog.yml
key=$("$WEFT" user add ci --deploy blog --managers --key)
env -u WEFT_HOST WEFT_KEY="$key" "$WEFT" stack deploy -d -c blog.yml blog
docker stack deploy -c blog.yml blog
prints '*"weft.confined":"true"*"Pids":4096*' "$WEFT" service inspect -f '{{json .Spec}}' blog_web
