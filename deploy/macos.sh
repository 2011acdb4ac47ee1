#!/bin/bash
# Builds the client for macOS on Linux, and prints its path. Zig has the C compiler, the headers and the list of the
# system's symbols, so Apple's SDK is not needed.
#
#   macos.sh x86_64|aarch64 [PROFILE]
#   CROSS_RUST=DIR   an installation of Rust that has the standard library for macOS, if rustup cannot add it
set -euo pipefail
cd "$(dirname "$0")/.."

fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

machine=${1:?usage: macos.sh x86_64|aarch64 [PROFILE]} profile=${2:-release}
target=$machine-apple-darwin built=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=$built/$target/tools
[ -z "${CROSS_RUST:-}" ] || PATH=$CROSS_RUST/bin:$PATH
[ -d "$(rustc --print target-libdir --target "$target")" ] || rustup target add "$target" >&2 ||
  fail "Rust's standard library for $target is missing" \
    "micromamba create -p DIR -c conda-forge rust 'rust-std-$target>=1.100', and set CROSS_RUST=DIR"
zig=$built/zig/ziglang
[ -x "$zig/zig" ] || { python3 -m venv "$built/zig/venv" && "$built/zig/venv/bin/pip" install -q --target "$built/zig" ziglang==0.14.1; } >&2 ||
  fail "cannot install Zig from PyPI" "apt install python3-venv"

mkdir -p "$tools"
for name in System c m; do cp "$zig/lib/libc/darwin/libSystem.tbd" "$tools/lib$name.tbd"; done
# The crate libc asks for this library, and nothing calls it.
printf '%s\n' '--- !tapi-tbd' 'tbd-version: 4' 'targets: [x86_64-macos, arm64-macos]' \
  'install-name: /usr/lib/libiconv.2.dylib' ... >"$tools/libiconv.tbd"
# Zig has its own names of targets.
cat >"$tools/cc" <<END
#!/bin/bash
exec "$zig/zig" cc -target $machine-macos.11.0 -O2 -fno-sanitize=all "\${@/#--target=*/-w}"
END
printf '#!/bin/sh\nexec "%s" ar "$@"\n' "$zig/zig" >"$tools/ar"
chmod +x "$tools/cc" "$tools/ar"

env MACOSX_DEPLOYMENT_TARGET=11.0 SDKROOT="$tools" TARGET_CC="$tools/cc" TARGET_AR="$tools/ar" \
  "CARGO_TARGET_${machine^^}_APPLE_DARWIN_LINKER=rust-lld" \
  cargo rustc --locked --profile "$profile" --package weft-cli --bin weft-remote --target "$target" -- -L "$tools"
echo "$built/$target/${profile/#dev/debug}/weft-remote"
