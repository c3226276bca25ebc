#!/bin/sh
# Checks that a program is this version of carillon, and that its node keeps a write across a crash. Needs only a
# shell, so that it also runs in the image, in Alpine and in Git for Windows.
#
#   sh tools/release/smoke.sh VERSION PROGRAM
set -eu
version=$1 program=$2

work=$(mktemp -d)
node=
# Windows may keep the files of a killed process open for a moment.
trap 'crash; rm -rf "$work" || true' EXIT
trap 'exit 130' HUP INT TERM

fail() {
  echo "Cannot release $program: $1" >&2
  [ ! -f "$work/log" ] || cat "$work/log" >&2
  exit 1
}

# Sets $node and $url.
start() {
  : >"$work/log"
  # Without --host, a node in the image would ask for a token.
  "$program" dev --port 0 --data "$work/data" --ndjson --host 127.0.0.1 >>"$work/log" 2>&1 &
  node=$!
  for _ in $(seq 600); do
    url=$(sed -n 's/.*"url":"\([^"]*\)".*/\1/p' "$work/log" | head -n 1)
    [ -z "$url" ] || return 0
    kill -0 "$node" 2>/dev/null || fail "its node has exited"
    sleep 0.1
  done
  fail "its node is not ready after a minute"
}

crash() {
  [ -z "$node" ] || { kill -9 "$node" && wait "$node"; } 2>/dev/null || true
  node=
}

reported=$("$program" --version) || fail "it does not start"
[ "$reported" = "$version" ] || fail "it reports version $reported, not $version"
start
"$program" kv put greeting hello --url "$url" >/dev/null || fail "a put has failed"
crash
start
[ "$("$program" kv get greeting --url "$url")" = hello ] || fail "a write is missing after a crash"
echo "carillon $version has kept a write across a crash"
