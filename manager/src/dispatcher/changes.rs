//! Cache shared by all sessions: the nodes that each change of the state affects, and the parts of
//! the assignments that are the same for many nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use weft_manager_controller::templates;
use weft_model::{
    Change, NetworkId, NodeId, State,
    assignments::{Group, Item, Key, ServiceGroups, ServiceItems, ServiceLabels},
    state::differences,
};
use weft_proto::convert::session::SharedItem;

/// Number of services that count as one item: unchanged ones cost little, because copies share them.
const SERVICES_PER_ITEM: usize = 20;

/// The items of a group. Unchanged items keep their allocation, so pointers can be compared.
type Items = Arc<BTreeMap<Key, Arc<SharedItem>>>;

/// The shared items of one node.
#[derive(Debug, Default)]
pub(super) struct Groups {
    services: BTreeMap<NetworkId, ServiceItems>,
    others: BTreeMap<Group, Items>,
}

#[derive(Debug, Default)]
pub(super) struct Changes(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    state: Arc<State>,
    /// Time until which sessions that need no newer state get this one.
    kept_until: Option<Instant>,
    /// Revision of the last change that affected all nodes.
    all_nodes: u64,
    /// Revision of the last change since then that affected a node.
    by_node: BTreeMap<NodeId, u64>,
    groups: BTreeMap<Group, Cached>,
    services: ServiceGroups,
    labels: ServiceLabels,
}

#[derive(Debug, Default)]
struct Cached {
    items: Items,
    /// The members whose items are out of date; `None` if any item may be.
    stale: Option<BTreeSet<weft_model::AttachmentId>>,
}

impl Changes {
    /// Takes up `newest` and keeps it for `keep`, unless the present state is still kept and has the
    /// revision `needed`. Otherwise each of a thousand sessions would derive the groups anew.
    pub(super) fn follow(&self, newest: Arc<State>, needed: u64, keep: Duration) {
        let (mut seen, now) = (self.0.lock(), Instant::now());
        let is_kept = seen.state.revision() >= needed && seen.kept_until.is_some_and(|it| now < it);
        if newest.revision() > seen.state.revision() && !is_kept {
            seen.advance(newest);
            seen.kept_until = Some(now + keep);
        }
    }

    /// Returns the state, and the groups of `node` in it. There are no groups if the node's
    /// assignments are the same as at revision `since`.
    pub(super) fn latest(&self, node: NodeId, since: Option<u64>) -> (Arc<State>, Option<Groups>) {
        let mut seen = self.0.lock();
        let state = Arc::clone(&seen.state);
        let changed = seen.by_node.get(&node).copied().unwrap_or(seen.all_nodes);
        let groups = since.is_none_or(|since| changed > since).then(|| seen.groups_of(node));
        (state, groups)
    }
}

impl Seen {
    fn advance(&mut self, state: Arc<State>) {
        let concerned = self.state.concerned(&state);
        if concerned.all_nodes {
            self.all_nodes = state.revision();
            self.by_node.clear();
            self.labels.advance(&self.state, &state);
            self.groups.entry(Group::Cluster).or_default().stale = None;
        }
        self.by_node.extend(concerned.nodes.into_iter().map(|node| (node, state.revision())));
        let members = self.state.changed_members(&state);
        for member in members
            .iter()
            .flatten()
            .filter_map(|id| state.attachment(*id).or(self.state.attachment(*id)))
        {
            if let Some(Cached { items, stale }) =
                self.groups.get_mut(&Group::Members(member.network))
            {
                stale.iter_mut().for_each(|stale| _ = stale.insert(member.id));
                stale.take_if(|stale| stale.len() > items.len());
            }
        }
        for network in concerned.networks {
            let group = Group::Members(network);
            match state.network(network) {
                Some(_) if members.is_some() => {}
                Some(_) => self.groups.entry(group).or_default().stale = None,
                None => drop(self.groups.remove(&group)),
            }
        }
        self.services.advance(&self.state, &state);
        self.state = state;
    }

    fn groups_of(&mut self, node: NodeId) -> Groups {
        let mut groups = Groups::default();
        for group in self.state.groups(node) {
            if let Group::Services(network) = group {
                groups.services.insert(network, self.services.of(&self.state, network));
            } else {
                groups.others.insert(group, self.items(group));
            }
        }
        groups
    }

    fn items(&mut self, group: Group) -> Items {
        let cached = self.groups.entry(group).or_default();
        let stale = cached.stale.replace(BTreeSet::new());
        if stale.as_ref().is_none_or(|it| !it.is_empty()) {
            let (state, mut kept) = (&self.state, BTreeMap::new());
            let items = match stale {
                Some(stale) => {
                    kept.clone_from(&cached.items);
                    stale
                        .iter()
                        .flat_map(|id| [Key::Endpoint(*id), Key::Unplaced(*id)])
                        .for_each(|key| _ = kept.remove(&key));
                    stale
                        .iter()
                        .filter_map(|id| state.member_item(state.attachment(*id)?))
                        .collect()
                }
                None if group == Group::Cluster => Vec::from_iter(state.cluster_item(&self.labels)),
                None => state.group_items(group),
            };
            let items = items.into_iter().map(|(key, mut item)| {
                let old = cached.items.get(&key);
                // With one allocation, the sessions need not compare the members.
                if let (Some(Item::Cluster(old)), Item::Cluster(new)) =
                    (old.map(|it| &it.item), &mut item)
                    && old.members == new.members
                    && old.host_addresses == new.host_addresses
                {
                    new.members = Arc::clone(&old.members);
                    new.host_addresses = Arc::clone(&old.host_addresses);
                }
                if let (Key::Endpoint(id), Item::Endpoint(new)) = (key, &mut item)
                    && new.hostname.is_empty()
                {
                    // A container keeps its host name, so a template is expanded once.
                    Arc::make_mut(new).hostname = match old.map(|it| &it.item) {
                        Some(Item::Endpoint(old)) => old.hostname.clone(),
                        _ => templates::hostname_at(id, &self.state).unwrap_or_default(),
                    };
                }
                if let Item::Endpoint(new) = &mut item
                    && let Some(node) =
                        self.state.node(new.node).filter(|_| !new.hostname.is_empty())
                    && node
                        .description
                        .hostname
                        .split('.')
                        .next()
                        .is_some_and(|name| name.eq_ignore_ascii_case(&new.hostname))
                {
                    Arc::make_mut(new).has_node_name = true;
                }
                let same = old.filter(|old| old.item == item).cloned();
                (key, same.unwrap_or_else(|| Arc::new(SharedItem::new(key, item))))
            });
            kept.extend(items);
            cached.items = Arc::new(kept);
        }
        Arc::clone(&cached.items)
    }
}

impl Groups {
    /// Returns the number of items, weighted by what they cost at each update.
    pub(super) fn item_count(&self) -> usize {
        let services = self.services.values().map(|items| items.len() / SERVICES_PER_ITEM);
        self.others.values().map(|items| items.len()).chain(services).sum()
    }

    /// Returns the changes and items that turn these items into those of `next`, for a node of `level`.
    pub(super) fn changes_to(&self, next: &Self) -> (Vec<Change>, Vec<Arc<SharedItem>>) {
        let items =
            differences(self.others.iter(), next.others.iter()).into_iter().flat_map(|group| {
                let [old, new] =
                    [group.old, group.new].map(|it| it.into_iter().flat_map(|items| items.iter()));
                differences(old, new)
            });
        let mut shared = Vec::new();
        let changes = items.filter_map(|pair| match pair.new {
            Some(new) => {
                let patch = pair.old.and_then(|old| Change::patch(&old.item, &new.item));
                shared.extend(patch.is_none().then(|| Arc::clone(new)));
                patch
            }
            None => pair.old.map(|old| Change::Drop(old.key)),
        });
        let networks = BTreeSet::from_iter(self.services.keys().chain(next.services.keys()));
        let services = networks.into_iter().flat_map(|network| {
            let [old, new] =
                [self, next].map(|it| it.services.get(network).cloned().unwrap_or_default());
            old.changes_to(&new)
        });
        (changes.chain(services).collect(), shared)
    }
}
