//! Hints for Docker's commands and flags that Weft does not have: the closest alternative.

const BUILD: &str = "build the image with another program, then send it: weft image send IMAGE";
const STOP: &str = "use weft stop CONTAINER and weft start CONTAINER";

/// Group, commands, hint. Commands without a group are also those of `container`.
const COMMANDS: &[(&str, &str, &str)] = &[
    ("compose", "kill", "weft compose stop, or weft kill $(weft compose ps -q SERVICE)"),
    ("compose", "images port", "weft stack services PROJECT"),
    ("compose", "stats", "weft service stats PROJECT_SERVICE"),
    ("compose", "push", "weft compose build sends the images to the cluster"),
    ("compose", "pause unpause", "weft compose stop and weft compose start"),
    ("", "bake build builder buildx import", BUILD),
    ("image", "build import", BUILD),
    ("", "manifest scout trust", "weft pull IMAGE, then weft image inspect IMAGE"),
    ("", "search", "search on the registry's website, such as https://hub.docker.com"),
    ("volume", "update", "create another volume: weft volume create --opt K=V NAME"),
    ("", "checkpoint", STOP),
    ("plugin", "create push", "pack and push it with Docker, then: weft plugin install NAME"),
    ("cluster", "recover", "weft cluster init --force-new-cluster"),
];

/// Returns the closest alternative to a Docker command.
pub fn to_command(group: &str, word: &str) -> Option<&'static str> {
    let group = if group == "container" { "" } else { group };
    let known = |words: &str| words.split_whitespace().any(|known| known == word);
    let found = COMMANDS.iter().find(|(of, words, _)| *of == group && known(words));
    found.map(|(_, _, hint)| *hint)
}

const MEMORY: &str = "--memory SIZE, such as 512m";

const SIGNAL: &str = "weft kill --signal SIGNAL CONTAINER";

/// Command (empty for all commands), flags, hint.
const FLAGS: &[(&str, &str, &str)] = &[
    ("", "timeout t", "set `stop_grace_period` in the file, and run weft compose up"),
    ("compose down", "rmi", "weft image prune --all, on each node"),
    (
        "compose run",
        "publish p service-ports P",
        "weft compose run -d, then weft port-forward to its job",
    ),
    (
        "compose up",
        "renew-anon-volumes V",
        "weft compose rm --stop --volumes, then weft compose up",
    ),
    ("compose up", "yes y", "the only question is answered by --copy-data or --no-copy-data"),
    ("pull", "all-tags a", "weft pull IMAGE:TAG for each tag"),
    ("", "kernel-memory memory-swappiness", MEMORY),
    ("", "domainname", "--hostname NAME.DOMAIN"),
    ("", "annotation", "--label K=V"),
    ("", "attach a", "the output is shown unless --detach is given"),
    ("rmi", "no-prune", "weft rmi removes no parents: images have none"),
    ("secret create", "driver d", "pipe the content in: PROGRAM | weft secret create NAME -"),
    ("stop", "signal s", SIGNAL),
    (
        "cluster ca",
        "external-ca",
        "--ca-cert FILE --ca-key FILE: the managers sign certificates themselves",
    ),
    ("restart", "signal s", SIGNAL),
    (
        "daemon",
        "add-runtime default-runtime",
        "Weft has only its built-in runtime; for GPUs, use weft run --gpus",
    ),
    ("daemon", "iptables ip6tables", "Weft uses nftables; --nftables=false turns its rules off"),
    ("daemon", "userns-remap", "Weft has no user namespaces; run containers with --user"),
    ("", "ipv4 config-from config-only", "--subnet CIDR"),
];

/// Returns the closest alternative to a Docker flag, given without its dashes.
pub fn to_flag(command: &str, flag: &str) -> Option<&'static str> {
    let known = |words: &str| words.split_whitespace().any(|known| known == flag);
    let found =
        FLAGS.iter().find(|(of, words, _)| (of.is_empty() || *of == command) && known(words));
    found.map(|(_, _, hint)| *hint)
}
