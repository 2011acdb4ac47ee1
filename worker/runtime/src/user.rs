//! The user of a container's process: `USER[:GROUP]`, looked up in the container's own files by
//! Docker's rules (moby/sys `user.GetExecUser`).

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

const MAX_FILE: u64 = 1 << 20;
/// Home of a user without an entry (Docker's).
const NO_HOME: &str = "/";
/// Home of root without an entry.
const ROOT_HOME: &str = "/root";
/// Largest user or group number (moby's `maxID`).
const MAX_NUMBER: u32 = i32::MAX as u32;

/// User, groups and home of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub uid: u32,
    pub gid: u32,
    /// All groups, including the primary one.
    pub groups: BTreeSet<u32>,
    pub home: String,
}

/// Unknown user or group, with Docker's texts.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnknownUser {
    #[error("unable to find user {0}: no matching entries in passwd file")]
    User(String),
    #[error("unable to find group {0}: no matching entries in group file")]
    Group(String),
}

/// Looks up `user` and additional groups in the files of the root file system at `root`, which is
/// not trusted.
pub(crate) fn find_in(root: &Path, user: &str, groups: &[String]) -> Result<Identity, UnknownUser> {
    let group = text(root, "etc/group");
    let mut identity = find(user, &text(root, "etc/passwd"), &group)?;
    for name in groups {
        identity.groups.insert(find_group(name, &group)?);
    }
    Ok(identity)
}

fn find_group(name: &str, group: &str) -> Result<u32, UnknownUser> {
    let wanted = number(name);
    let found = group.lines().filter_map(Entry::parse).find(|entry| entry.is(name, wanted));
    let found = found.map(|entry| entry.number).or(wanted);
    found.ok_or_else(|| UnknownUser::Group(name.to_owned()))
}

/// Returns the text of a regular file as seen inside the root; empty if there is none.
fn text(root: &Path, path: &str) -> String {
    let read = || -> std::io::Result<String> {
        let root = File::open(root)?;
        let how = OpenHow::new()
            // Opening a FIFO must not block.
            .flags(OFlag::O_RDONLY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK | OFlag::O_NOCTTY)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        let file = File::from(openat2(&root, path, how)?);
        let mut bytes = Vec::new();
        if file.metadata()?.is_file() {
            file.take(MAX_FILE).read_to_end(&mut bytes)?;
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    read().unwrap_or_default()
}

/// Looks up a user in the texts of passwd(5) and group(5).
pub(super) fn find(user: &str, passwd: &str, group: &str) -> Result<Identity, UnknownUser> {
    let (user, own_group) = user.split_once(':').unwrap_or((user, ""));
    let wanted = if user.is_empty() { Some(0) } else { number(user) };
    let entry = passwd.lines().filter_map(Entry::parse).find(|entry| entry.is(user, wanted));
    let (uid, mut gid, home, name) = match (entry, wanted) {
        (Some(entry), _) => {
            let field = |n: usize| entry.rest.split(':').nth(n).unwrap_or_default();
            (entry.number, number(field(0)).unwrap_or(0), field(2).to_owned(), entry.name)
        }
        (None, Some(uid)) => {
            let home = if uid == 0 { ROOT_HOME } else { NO_HOME };
            (uid, 0, home.to_owned(), "")
        }
        (None, None) => return Err(UnknownUser::User(user.to_owned())),
    };
    let mut all = BTreeSet::new();
    if own_group.is_empty() {
        let groups = group.lines().filter_map(Entry::parse);
        let has = |entry: &Entry<'_>| !name.is_empty() && entry.rest.split(',').any(|n| n == name);
        all.extend(groups.filter(has).map(|entry| entry.number));
    } else {
        gid = find_group(own_group, group)?;
    }
    all.insert(gid);
    let home = if home.is_empty() { NO_HOME.to_owned() } else { home };
    Ok(Identity { uid, gid, groups: all, home })
}

fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|number| *number <= MAX_NUMBER)
}

/// A line of passwd or group: name, password, number, and the rest.
struct Entry<'a> {
    name: &'a str,
    number: u32,
    rest: &'a str,
}

impl<'a> Entry<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.trim().splitn(4, ':');
        let name = fields.next().filter(|name| !name.is_empty() && !name.starts_with('#'))?;
        let number = fields.nth(1)?.parse().ok()?;
        Some(Self { name, number, rest: fields.next().unwrap_or_default() })
    }

    /// Whether this is the entry of a user or group. Numeric text is never treated as a name.
    fn is(&self, name: &str, number: Option<u32>) -> bool {
        number.map_or(self.name == name, |number| self.number == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\n# note\nwww:x:33:34:a,b:/var/www:/bin/sh\n\
                          7:x:1007:1007::/seven:/bin/sh\n";
    const GROUP: &str = "root:x:0:\nwheel:x:10:root,www\nweb:x:34:\nmail:x:12:www\n";

    fn said(user: &str) -> Result<(u32, u32, Vec<u32>, String), UnknownUser> {
        let found = find(user, PASSWD, GROUP)?;
        Ok((found.uid, found.gid, found.groups.into_iter().collect(), found.home))
    }

    #[test]
    fn users_and_groups_resolve_as_in_docker() {
        let table: [(&str, (u32, u32, &[u32], &str)); 11] = [
            ("", (0, 0, &[0, 10], "/root")),
            ("root", (0, 0, &[0, 10], "/root")),
            ("www", (33, 34, &[10, 12, 34], "/var/www")),
            ("33", (33, 34, &[10, 12, 34], "/var/www")),
            ("www:wheel", (33, 10, &[10], "/var/www")),
            ("4000:4001", (4000, 4001, &[4001], "/")),
            ("4000", (4000, 0, &[0], "/")),
            ("7", (7, 0, &[0], "/")),
            ("7:8", (7, 8, &[8], "/")),
            ("1007", (1007, 1007, &[1007], "/seven")),
            ("www:10", (33, 10, &[10], "/var/www")),
        ];
        for (user, (uid, gid, groups, home)) in table {
            assert_eq!(said(user), Ok((uid, gid, groups.to_vec(), home.to_owned())), "{user}");
        }
        assert_eq!(find("", "", "").expect("root").home, "/root");
    }

    #[test]
    fn unknown_users_and_groups_are_errors() {
        for user in ["nosuch", "-1", "2147483648"] {
            assert_eq!(said(user), Err(UnknownUser::User(user.to_owned())));
        }
        assert_eq!(said("www:nosuch"), Err(UnknownUser::Group("nosuch".to_owned())));
    }
}
