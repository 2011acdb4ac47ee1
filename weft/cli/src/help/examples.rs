//! The examples in the help.

/// The names of a command, and its examples. A line has at most 78 characters.
pub const EXAMPLES: &[(&[&str], &str)] = &[
    (
        &["run", "container run"],
        "weft run -d --name web -p 8080:80 nginx\n\
         weft run -it --rm --network backend alpine sh",
    ),
    (&["ps", "container ls"], "weft ps -a\nweft ps -q --filter status=exited"),
    (&["exec", "container exec"], "weft exec -it web sh\nweft exec -u postgres db psql -l"),
    (&["logs", "container logs"], "weft logs -f --tail 100 web"),
    (&["stop", "container stop"], "weft stop -t 30 db"),
    (&["rm", "container rm"], "weft rm -f web"),
    (&["cp", "container cp"], "weft cp web:/etc/nginx/nginx.conf ."),
    (&["inspect"], "weft inspect web\nweft inspect -f '{{.State.Status}}' web"),
    (&["pull", "image pull"], "weft pull postgres:17"),
    (&["images", "image ls"], "weft images\nweft images -q --filter dangling=true"),
    (&["login"], "weft login -u deploy --password-stdin registry.example.com < password"),
    (&["cluster up"], "weft cluster up root@a root@b me@c\nweft cluster up --plan root@a root@d"),
    (&["cluster upgrade"], "weft cluster upgrade\nweft cluster upgrade --from dist root@a root@b"),
    (&["cluster init"], "weft cluster init\nweft cluster init --advertise-addr 192.0.2.10"),
    (&["cluster join"], "weft cluster join --token \"$TOKEN\" 192.0.2.10:2377"),
    (
        &["cluster join-token"],
        "weft cluster join-token worker\nweft cluster join-token -q --ttl 1h --uses 2 manager",
    ),
    (&["cluster leave"], "weft cluster leave"),
    (&["node links"], "weft node links\nweft node links --filter path=relay n2"),
    (&["node ls"], "weft node ls\nweft node ls --filter role=manager"),
    (&["node drain"], "weft node drain --plan n2\nweft node drain n2"),
    (&["volume move"], "weft volume move data n3\nweft volume move --cancel data"),
    (
        &["node update"],
        "weft node update --availability drain n2\nweft node update --label-add disk=ssd n2",
    ),
    (
        &["service create"],
        "weft service create --name web --replicas 3 -p 8080:80 nginx\n\
         weft service create --name db --mount src=db,dst=/data redis",
    ),
    (&["service ls"], "weft service ls\nweft service ls --filter name=web"),
    (&["service ps"], "weft service ps web\nweft service ps --no-trunc web"),
    (&["service inspect"], "weft service inspect --pretty web"),
    (
        &["service update"],
        "weft service update --image nginx:1.28 web\n\
         weft service update --plan --env-add MODE=fast web",
    ),
    (&["service scale"], "weft service scale web=5 api=2"),
    (&["service rollback"], "weft service rollback web"),
    (&["service run"], "weft service run backup"),
    (&["service rebalance"], "weft service rebalance --plan web\nweft service rebalance web"),
    (&["service logs"], "weft service logs -f --tail 100 web"),
    (&["service rm"], "weft service rm web"),
    (
        &["stack deploy"],
        "weft stack deploy -c stack.yml shop\n\
         weft stack deploy --plan -c stack.yml -c production.yml shop",
    ),
    (&["compose up"], "weft compose up\nweft compose up --plan --pull always"),
    (&["compose run"], "weft compose run web rails console"),
    (&["stack rollback"], "weft stack rollback shop\nweft stack rollback --plan shop 7"),
    (&["stack ls"], "weft stack ls"),
    (&["stack ps"], "weft stack ps shop"),
    (&["stack services"], "weft stack services shop"),
    (&["stack rm"], "weft stack rm shop"),
    (
        &["network create"],
        "weft network create -d overlay --attachable backend\n\
         weft network create -d overlay --opt encrypted --subnet 10.20.0.0/24 private",
    ),
    (&["network ls"], "weft network ls --filter driver=overlay"),
    (&["volume create"], "weft volume create data"),
    (&["secret create"], "weft secret create db_password ./password"),
    (&["config create"], "weft config create site ./site.conf"),
    (&["policy create"], "weft policy create --network backend --from service=api --to service=db"),
    (&["route create"], "weft route create shop.example.com web:80"),
    (
        &["device add"],
        "weft device add --network shop --allow web:80 --qr phone\n\
         weft device add --network shop --allow db:5432 -o shop.conf laptop",
    ),
    (
        &["fault add"],
        "weft fault add --from web --to db --delay 50ms --jitter 10ms --loss 1%\n\
         weft fault add --from etcd.1 --to etcd --partition --for 30s\n\
         weft fault add --from node=n1 --to node=n2,n3 --partition",
    ),
    (&["fault run"], "weft fault run --from web --to db --partition -- ./test.sh"),
    (&["fault rm"], "weft fault rm f1\nweft fault rm --all"),
    (&["trace"], "weft trace web db:5432"),
    (&["lab up"], "weft lab up\nweft lab up -f upgrade.yml --name upgrade"),
    (&["lab run"], "weft lab run -- ./test.sh"),
    (&["lab exec"], "weft lab exec n2 -- weft doctor\nweft lab exec n1 bash"),
    (&["lab cut"], "weft lab cut home n3"),
    (&["lab stop"], "weft lab stop --power n2"),
    (&["service stats"], "weft service stats\nweft service stats --no-stream web db"),
    (&["ui"], "weft ui\nweft ui --no-open --port 8000"),
    (&["capture"], "weft capture -w db.pcapng db tcp port 5432"),
    (&["flows"], "weft flows shop\nweft flows --denied --follow shop"),
    (&["port-forward"], "weft port-forward db 5432\nweft port-forward web.2 8080:80 8443:443"),
    (&["doctor"], "weft doctor"),
    (&["daemon"], "weft daemon --log-level debug"),
];
