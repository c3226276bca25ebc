#!/bin/sh
# Installs one target of dist/staged as a user would, but into a temporary folder, and runs smoke.sh on it. If that
# passes, it leaves the receipt that publish.sh requires. The images and, outside Alpine, musl need Docker.
#
#   sh tools/release/try.sh TARGET
set -eu
CDPATH='' cd "$(dirname "$0")/../.."
target=${1:-}
staged=$PWD/dist/staged
smoke=tools/release/smoke.sh
version=$(sed -n 's/^  "version": "\([^"]*\)".*/\1/p' package.json)

fail() {
  echo "Cannot try \"$target\": $1" >&2
  exit 1
}

# try_installer PROGRAM COMMAND…
try_installer() {
  program=$1
  shift
  printed=$("$@")
  # The installer chooses the archive, so on the wrong machine it would try another one.
  case $printed in
    *"($target, checksum verified)"*) sh "$smoke" "$version" "$work/$program" ;;
    *) fail "this machine is of another platform: $printed" ;;
  esac
}

try_unix() {
  try_installer carillon sh "$staged/assets/install.sh" --release "$staged/assets" --to "$work"
}

try_windows() {
  assets=$(cygpath -w "$staged/assets")
  try_installer carillon.exe powershell -NoProfile -ExecutionPolicy Bypass \
    -File "$(cygpath -w "$staged/assets/install.ps1")" -Release "$assets" -To "$(cygpath -w "$work")"
}

try_in_alpine() {
  docker run --rm --volume "$PWD:/checkout:ro" --tmpfs /checkout/dist/staged/tried --workdir /checkout alpine:3 \
    sh -c "apk add --no-cache libstdc++ && sh tools/release/try.sh $target"
}

# The image is saved, so that the one that has run is the one that is published.
try_image() {
  archive=carillon-linux-${target#image-}
  image=carillon-staged:${target#image-}
  tar -xzf "$staged/assets/$archive.tar.gz" -C "$work"
  docker build --pull --file "$staged/Dockerfile" --tag "$image" "$work/$archive"
  docker run --rm --read-only --volume /var/lib/carillon --env TMPDIR=/var/lib/carillon --entrypoint sh "$image" \
    -c "$(cat "$smoke")" smoke.sh "$version" carillon
  docker save --output "$staged/tried/$target.tar" "$image"
}

try_npm() {
  echo '{ "private": true }' >"$work/package.json"
  name=$(node --print 'require("./package.json").name')
  (
    cd "$work"
    npm install --offline --no-audit --no-fund "$staged"/assets/*.tgz
    node --input-type=module --eval "import { open } from '$name'; await (await open({ data: 'data' })).close();"
  )
  sh "$smoke" "$version" "$work/node_modules/.bin/carillon"
}

[ -f "$staged/targets" ] || fail "nothing is staged. First run: npm run release:stage"
grep -qxF -e "$target" "$staged/targets" || fail "the targets are $(xargs <"$staged/targets")"
mkdir -p "$staged/tried"
rm -f "$staged/tried/$target"
work=$(mktemp -d)
trap 'rm -rf "$work" || true' EXIT
trap 'exit 130' HUP INT TERM

case $target in
  npm) try_npm ;;
  image-*) try_image ;;
  windows-*) try_windows ;;
  *-musl) if ldd --version 2>&1 | grep -qi musl; then try_unix; else try_in_alpine; fi ;;
  *) try_unix ;;
esac
# As a copy of the checksums, the receipt is void for any other build.
cp "$staged/assets/SHA256SUMS" "$staged/tried/$target"
