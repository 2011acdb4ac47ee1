//! The web site of the README, and what it needs from the internet.

use super::{Lab, pebble::Pebble, servers::Laptop};

const CERTIFICATE_SECONDS: u64 = 90 * 86_400;
/// Gives Buildah a stand-in for nginx, and writes the directory `shop`.
const FILES: &str = r#"
    mkdir -p /etc/containers base/bin shop; rm -rf /var/lib/containers
    printf '[storage]\ndriver="vfs"\ngraphroot="/run/images"\nrunroot="/run/builds"\n' >/etc/containers/storage.conf
    cp /bin/busybox base/bin; base/bin/busybox --install base/bin
    printf '%s\n' 'FROM scratch' 'COPY bin /bin' \
        'CMD trap exit TERM; httpd -f -h /usr/share/nginx/html & wait' >base/Dockerfile
    buildah build -q -t docker.io/library/nginx:alpine base
    cd shop; echo open >index.html
    printf '%s\n' 'FROM docker.io/library/nginx:alpine' 'COPY index.html /usr/share/nginx/html/' >Dockerfile
    echo 'services: {web: {build: ., x-weft-routes: ["shop.example.com:80"], deploy: {replicas: 3}}}' >shop.yml"#;

impl Laptop {
    /// Points shop.example.com to these addresses, and returns the authority that curl trusts.
    pub fn prepare_shop<'a>(&self, lab: &'a Lab, addresses: &[&str]) -> Pebble<'a> {
        let ca = lab.pebble(CERTIFICATE_SECONDS);
        ca.point("shop.example.com", addresses);
        self.host.resolvers("nameserver 10.99.0.254\n");
        self.sh(&format!("echo 'cacert = {}' >.curlrc{FILES}", ca.root())).ok();
        ca
    }

    /// Replaces Let's Encrypt in the cluster of the context.
    pub fn choose_authority(&self, ca: &Pebble<'_>) {
        let (url, file) = (Pebble::DIRECTORY, ca.file("server.pem"));
        self.sh(&format!("weft cluster update --acme-directory {url} --acme-ca {file}")).ok();
    }

    /// Builds and deploys the site, and fetches its page once.
    pub fn deploy_shop(&self) {
        let deployed = self.sh("cd shop; weft stack deploy --build -c shop.yml shop");
        deployed.prints(&["https://shop.example.com is ready"]);
        assert_eq!(self.sh("curl -fsS https://shop.example.com").ok(), "open");
    }
}
