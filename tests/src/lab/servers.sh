#!/bin/sh
# Gives a host of a lab system directories of its own, without Weft, and starts sshd:
#
#   servers.sh NAME KEYS STATE_DIR RUN_DIR
#
# Besides root, `me` may use sudo, and `guest` only with a password.
set -eu
name=$1 keys=$2 state=$3 run=$4
programs=/usr/local/lib/weft-tests/logins/usr
[ -d $programs ] || { echo "sshd is missing: deploy/setup.sh test" >&2; exit 1; }

own=${state%/*}/system
mkdir "$own"
mount -t tmpfs none "$own"
cp -a $programs "$own/usr"
: >"$own/resolv.conf"
mount --bind /etc/resolv.conf "$own/resolv.conf"
for dir in etc usr var; do
  mkdir -p "$own/$dir" "$own/$dir.work"
  mount -t overlay -o "lowerdir=/$dir,upperdir=$own/$dir,workdir=$own/$dir.work" none /$dir
done
for dir in /run /var/lib/dpkg /var/log; do mount -t tmpfs -o mode=755 none $dir; done
rm -rf /etc/resolv.conf /etc/weft /etc/ssh /usr/bin/weft /usr/local/bin/weft /usr/local/bin/.weft-install
mkdir -p /etc/ssh /run/sshd /run/weft /var/lib/weft /var/home/root /var/home/me /var/lib/dpkg/info /var/lib/dpkg/updates
touch /etc/resolv.conf /var/lib/dpkg/status /var/log/weft.log "${state%/*}/log"
mount --bind "$own/resolv.conf" /etc/resolv.conf
mkdir -m 700 "$state" "$run"
mount --bind "$state" /var/lib/weft
mount --bind "$run" /run/weft
mount --bind "${state%/*}/log" /var/log/weft.log

# That of coreutils takes seconds for a debug build.
printf '#!/bin/sh\nexec openssl sha256 -r "$@"\n' >/usr/local/bin/sha256sum
chmod +x /usr/local/bin/sha256sum

hostname "$name"
echo "127.0.0.1 localhost $name" >/etc/hosts
cat >/etc/passwd <<END
root:*:0:0::/var/home/root:/bin/sh
sshd:*:100:65534::/run/sshd:/bin/false
me:*:1000:65534::/var/home/me:/bin/bash
guest:*:1001:65534::/:/bin/sh
END
printf '%s:*:::::::\n' root me guest >/etc/shadow
printf '%s\n' 'me ALL=(root) NOPASSWD: ALL' 'guest ALL=(root) ALL' >/etc/sudoers
printf '%s required pam_%s.so\n' auth unix account permit session permit >/etc/pam.d/sudo
cp "$keys/config" /etc/ssh/ssh_config
install -m 644 "$keys/user.pub" /etc/ssh/authorized_keys
printf '%s\n' "HostKey $keys/host" 'AuthorizedKeysFile /etc/ssh/authorized_keys' 'PasswordAuthentication no' >/etc/ssh/sshd_config
/usr/sbin/sshd -E /var/log/sshd.log
