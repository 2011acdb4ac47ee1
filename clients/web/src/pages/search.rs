//! The results of the search field.

use weft_proto::facts::task;

use super::{draft::Draft, networks, nodes, routes, services, stacks, tasks, volumes};

/// A shorter word, such as `db`, would be the start of many IDs by chance.
const ID_MIN: usize = 6;
const WORDS_MAX: usize = 8;

/// An object matches if each word is in one of its texts, or starts its ID.
struct Words(Vec<String>);

impl Words {
    fn are_in(&self, id: &str, texts: &[&str]) -> bool {
        let text = texts.join(" ").to_lowercase();
        self.0
            .iter()
            .all(|word| text.contains(word) || word.len() >= ID_MIN && id.starts_with(word))
    }
}

pub(super) async fn page(page: &mut Draft<'_>) {
    let (cluster, typed) = (page.cluster, page.address.query.get("q").map_or("", |it| it.trim()));
    let words = Words(typed.split_whitespace().map(str::to_lowercase).collect());
    if !(1..=WORDS_MAX).contains(&words.0.len()) {
        return page
            .note(format!("Type up to {WORDS_MAX} names, IDs, images, addresses or states."));
    }
    stacks::table(page, stacks::all(cluster).filter(|it| words.are_in("", &[it.0])).collect());
    let found = services::all(cluster)
        .filter(|(service, it)| words.are_in(&it.id, &[&it.name, services::image(service)]))
        .collect();
    services::table(page, found).await;
    let found = nodes::all(cluster)
        .filter(|(node, it)| {
            words.are_in(&it.id, &[&it.name, &node.addr, it.role, it.state, it.availability])
        })
        .collect();
    nodes::table(page, found).await;
    let found = cluster
        .overview
        .networks
        .iter()
        .filter(|it| words.are_in(&it.id, &[&it.name, &it.subnets]))
        .collect();
    networks::table(page, found);
    let found = cluster
        .routes
        .routes
        .iter()
        .filter(|it| words.are_in("", &[&it.url, &it.service]))
        .collect();
    routes::table(page, found);
    volumes::bound(page, |it| words.are_in("", &[&it.name]));
    let found = Vec::from_iter(cluster.all.tasks.iter().filter(|it| {
        let mut texts = vec![it.name.as_str(), &it.node_hostname, task::state(task::state_of(it))];
        texts.extend(it.attachments.iter().flat_map(|on| &on.addresses).map(String::as_str));
        words.are_in(&it.id, &texts)
    }));
    tasks::table(page, found).await;
    if page.view.blocks.is_empty() {
        page.note(format!("Nothing matches {typed}"));
    }
}
