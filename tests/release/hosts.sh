#!/usr/bin/env bash
# Stands in for git, gh, npm and docker, by the name that it is started with. What they have published is in $HOSTS.
# A call that starts with $FAIL_BEFORE fails without an effect, and with $FAIL_AFTER after its effect.
set -eu
cd "$HOSTS"
call="${0##*/} $*"
echo "$call" >>../calls
fail() {
  echo "$1" >&2
  exit 1
}
[[ $call != "${FAIL_BEFORE:--}"* ]] || fail "503 Service Unavailable"

case $call in
  "git rev-parse HEAD") echo c0ffee ;;
  "gh api repos/"*/commits/*) echo "${TAGGED:-c0ffee}" ;;
  "gh api --paginate"*) cat releases ;;
  # Like GitHub, this accepts several drafts for one tag.
  "gh release create "*" --draft "*) echo "$3 draft" >>releases ;;
  "gh release upload "*" --clobber "*) grep -q "^$3 " releases && cp "${@:5}" assets/ || exit ;;
  "gh run download "*" --name staged --dir "*) cp -R ../dist/staged "${*: -1}" ;;
  "npm login") ;;
  "gh release download"*) cp "assets/$5" "$7" ;;
  "gh release edit "*" --draft=false "*)
    cp "$5" notes.md
    sed -i "s/^$3 draft/$3 public/" releases
    [ "$7" = --latest=false ] || echo "$3" >latest
    ;;
  "npm config get registry") echo https://npm.invalid/path ;;
  "npm view "*" name") [ -z "${IS_NEW_PACKAGE:-}" ] || [ -f npm/integrity ] || fail "npm error code E404" ;;
  "npm view"*) cat npm/integrity || fail "npm error code E404" ;;
  "npm publish"*)
    [ ! -f npm/integrity ] || fail "You cannot publish over the previously published versions"
    echo "sha512-$(openssl sha512 -binary <"$2" | base64 -w 0)" >npm/integrity
    cat "${npm_config_userconfig:-/dev/null}" >../npmrc
    touch "npm/${6:-latest}"
    ;;
  "docker login"*) cat >/dev/null ;;
  "docker load"*) cp "$3" "../$(head -n 1 "$3")" ;;
  "docker tag"*) cp "../$2" "../${3##*/}" ;;
  "docker push"*) cp "../${2##*/}" "images/${2##*:}" ;;
  "docker buildx imagetools inspect"*) cat "images/${4##*:}" || fail "ERROR: $4: not found" ;;
  "docker buildx imagetools create"*)
    shift 3
    sources=("${@: -2}")
    cd images
    while [ "$1" = --tag ]; do
      cat "${sources[@]##*:}" >"${2##*:}"
      shift 2
    done
    ;;
  # An image is the files that its Dockerfile copies, and a container is a process with them in its PATH.
  "docker build "*)
    mkdir -p ../image
    sed -n 's/^COPY \(.*\) [^ ]*$/\1/p' "$4" | (cd "$7" && xargs cp -t "$HOSTS/../image")
    ;;
  "docker run "*" --entrypoint sh "*) PATH=$HOSTS/../image:$PATH sh "${@: -5}" ;;
  "docker run "*" alpine:3 "*) cd .. && LIBC=musl "${@: -3}" ;;
  "docker save"*) echo "$4" >"$3" ;;
  *) fail "Cannot stand in for: $call" ;;
esac
[[ $call != "${FAIL_AFTER:--}"* ]] || fail "504 Gateway Timeout"
