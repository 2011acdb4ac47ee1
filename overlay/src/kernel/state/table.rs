//! The kinds of objects in nftables: tables, elements, and our rule in other firewalls.

use std::fmt;

use super::{
    Backend, Element, Family, Integrity, Key, NftChanges, NftObserver, Object, ObjectKind, Objects,
    Table, Update, Verb, put,
};
use crate::kernel::nft::ruleset::{self, Skeletons};
use crate::kernel::nft::{element, family};
use crate::kernel::{
    KernelError,
    firewall::{Hook, foreign},
    socket::Socket,
};
use crate::names::PASSED_MARK;

impl ObjectKind<'_> for (&Table, &Integrity) {
    const NAME: &'static str = "nft-table";
    const BACKEND: Backend = Backend::Nft;

    fn key(self) -> Key {
        Key::Table(*self.0)
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match verb {
            Verb::Remove => write!(f, "nft delete table {}", self.0.spelled()),
            _ => write!(f, "nft -f {:?}.nft", self.0),
        }
    }

    fn is_satisfied_by(self, (_, observed): Self) -> bool {
        *observed == Integrity::Intact
    }

    fn update(self, _: Self) -> Update {
        Update::Add
    }

    fn nft_changes(self, verb: &Verb, socket: &mut Socket, skeletons: &Skeletons) -> NftChanges {
        let table = *self.0;
        let Some(skeleton) = skeletons.get(&table) else { return Ok(None) };
        let found = ruleset::dump(socket, family(table))?;
        let change = if *verb == Verb::Remove { ruleset::remove } else { ruleset::install };
        Ok(Some(change(table, skeleton, found.as_ref())))
    }

    fn observe_nft(observer: &mut NftObserver<'_>) -> Result<(), KernelError> {
        for table in observer.tables {
            let found = ruleset::dump(observer.socket, family(*table))?;
            let Some(found) = found.filter(|found| !found.has_only_user_chain()) else { continue };
            let skeleton = observer.skeletons.get(table);
            let intact = skeleton.is_some_and(|own| own.listed.is_contained_in(&found));
            let integrity = if intact { Integrity::Intact } else { Integrity::Damaged };
            put(observer.objects, Object::Table(*table, integrity));
        }
        Ok(())
    }
}

/// A transaction encodes the elements of one set together.
impl ObjectKind<'_> for &Element {
    const NAME: &'static str = "nft-element";
    const BACKEND: Backend = Backend::Nft;

    fn key(self) -> Key {
        Key::Element(self.set, self.key.clone())
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "nft {} element {self}", verb.either("add", "delete"))
    }

    /// A map element cannot be replaced: it is removed and added in one transaction.
    fn update(self, _: Self) -> Update {
        Update::Recreate
    }

    /// Elements are removed with their table.
    fn needs_removal(self, wanted: &Objects) -> bool {
        wanted.contains_key(&Key::Table(self.set.table()))
    }

    /// Only the sets of an intact table are known to have our types.
    fn observe_nft(observer: &mut NftObserver<'_>) -> Result<(), KernelError> {
        for table in observer.tables {
            let seen = observer.objects.get(&Key::Table(*table));
            if matches!(seen, Some(Object::Table(_, Integrity::Intact))) {
                for set in table.sets().filter(|set| !observer.known_sets.contains(set)) {
                    for element in element::dump(observer.socket, set)? {
                        put(observer.objects, Object::Element(element));
                    }
                }
            }
        }
        Ok(())
    }

    fn refusal(self, duplicate: Option<&Object>, objects: &Objects) -> Option<i32> {
        match duplicate {
            Some(Object::Element(old)) => (old != self).then_some(libc::EEXIST),
            _ => (!objects.contains_key(&Key::Table(self.set.table()))).then_some(libc::ENOENT),
        }
    }
}

/// [`Object::ForwardAccept`], which is observed together with the other firewalls.
impl ObjectKind<'_> for (&Family, &Integrity) {
    const NAME: &'static str = "nft-passage";
    const BACKEND: Backend = Backend::Nft;

    fn key(self) -> Key {
        Key::ForwardAccept(*self.0)
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = if *self.0 == Family::V6 { "ip6" } else { "ip" };
        let verb = verb.either("insert", "delete");
        write!(f, "nft {verb} rule {family} TABLE FORWARD meta mark {PASSED_MARK:#x} accept")?;
        write!(f, " comment weft")
    }

    fn nft_changes(self, verb: &Verb, socket: &mut Socket, _: &Skeletons) -> NftChanges {
        let all = foreign::read(socket, Hook::Forward)?;
        let chains = all.iter().filter(|chain| chain.family() == *self.0);
        Ok(Some(chains.flat_map(|chain| chain.changes(*verb != Verb::Remove)).collect()))
    }
}
