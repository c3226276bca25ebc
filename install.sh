#!/bin/sh
# Installs carillon: picks the archive for this machine, verifies its checksum, and tries the program before it
# takes the place of an older one. Changes nothing outside one folder, and needs no sudo.

usage() {
  echo "Usage: sh install.sh [--to FOLDER] [--release ADDRESS]

  --to       folder for the program (default: ~/.local/bin)
  --release  where the archives and SHA256SUMS are: an http(s):// or file:// address, or a folder
             (default: ${release:-the latest build or release in dist, beside this script})"
}

# The copy that is published with a release has its address here.
release=

# The last line calls this, so that a script of which only a part has arrived does nothing.
main() {
  # With it, cd prints its folder, and may choose another one.
  unset CDPATH
  to=${HOME:+$HOME/.local/bin}
  while [ $# -gt 0 ]; do
    case $1 in
      -h | --help) usage; return ;;
      --to) to=${2:-} ;;
      --release) release=${2:-} ;;
      *) fail "Cannot install carillon: \"$1\" is neither --to nor --release" "sh install.sh --to ~/.local/bin" ;;
    esac
    [ -n "${2:-}" ] || fail "Cannot install carillon: $1 needs a value" "sh install.sh --to ~/.local/bin"
    shift 2
  done
  [ -n "$to" ] || fail "Cannot choose a folder for carillon: HOME is not set" "sh install.sh --to FOLDER"
  # mv would put the program into it.
  [ ! -d "$to/carillon" ] ||
    fail "Cannot install carillon as $to/carillon: there is a folder of that name" "sh install.sh --to ANOTHER-FOLDER"

  built=
  [ -n "$release" ] || made_here
  if [ -z "$built" ]; then
    platform=$(platform) || exit
    archive=carillon-$platform.tar.gz
  fi

  if ! { mkdir -p "$to" && to=$(cd "$to" && pwd) && work=$(mktemp -d "$to/.carillon.XXXXXX"); } 2> /dev/null; then
    fail "Cannot write to $to: it is no folder, or you have no right to" "sh install.sh --to ANOTHER-FOLDER"
  fi
  trap 'rm -rf "$work"' EXIT
  trap 'exit 130' HUP INT TERM

  if [ -n "$built" ]; then copy_built; else unpack; fi
  version=$("$program" --version 2> "$work/why") || cannot_start
  mv -f "$program" "$to/carillon" 2> "$work/why" ||
    fail "Cannot replace $to/carillon: $(reason)" "sh install.sh --to ANOTHER-FOLDER"

  echo "carillon $version is now $to/carillon ($source)"
  say_next
}

# Sets $built to the executable of `npm run build`, or $release to the folder of `npm run release`: whichever has the
# newer one for this machine.
made_here() {
  dist=$(dirname "$0")/dist
  release=$dist/release
  [ ! -f "$dist/carillon" ] || [ "$release/carillon-$(platform 2> /dev/null).tar.gz" -nt "$dist/carillon" ] ||
    built=$dist/carillon
}

copy_built() {
  program=$work/carillon
  source="from $built"
  cp "$built" "$program" 2> "$work/why" ||
    fail "Cannot copy $built: $(reason)" "make room on the disk of $to, then run this script again"
}

# Gets the archive for this machine, and $program out of it.
unpack() {
  fetch SHA256SUMS
  wanted=$(sed -n "s/^\([0-9a-f]\{64\}\)  $archive\$/\1/p" "$work/SHA256SUMS")
  [ -n "$wanted" ] ||
    fail "Cannot install carillon: the release at $release has no $archive" "sh install.sh --release ANOTHER-ADDRESS"
  fetch "$archive"
  found=$(checksum "$work/$archive") || exit
  [ "$found" = "$wanted" ] ||
    fail "Cannot use $archive: its checksum is not the one in SHA256SUMS, so that it is incomplete or was changed" \
      "run this script again; if that does not help, tell whoever publishes $release"

  tar -xzf "$work/$archive" -C "$work" 2> "$work/why" ||
    fail "Cannot unpack $archive: $(reason)" "make room on the disk of $to, and see that tar and gzip are installed"
  program=$work/carillon-$platform/carillon
  source="$platform, checksum verified"
}

# Prints what happened and what to do about it.
fail() {
  printf '✗ %s\n  try: %s\n' "$1" "$2" >&2
  exit 1
}

# The last thing that the program that failed has said.
reason() {
  tail -n 1 "$work/why"
}

platform() {
  case $(uname -s) in
    Linux) system=linux ;;
    Darwin) system=darwin ;;
    MINGW* | MSYS* | CYGWIN*)
      fail "Cannot install carillon from this shell on Windows" "powershell -ExecutionPolicy Bypass -File install.ps1"
      ;;
    *) unknown_machine ;;
  esac
  case $(uname -m) in
    x86_64 | amd64) processor=x64 ;;
    aarch64 | arm64) processor=arm64 ;;
    *) unknown_machine ;;
  esac
  # A 64-bit kernel may run a 32-bit system, as on many Raspberry Pis.
  [ "$(getconf LONG_BIT 2> /dev/null || echo 64)" = 64 ] || unknown_machine
  # A shell that was built for Intel's processors says so on Apple's too.
  [ "$system" = darwin ] && [ "$(sysctl -n sysctl.proc_translated 2> /dev/null)" = 1 ] && processor=arm64
  # Alpine and others have musl in place of glibc.
  if [ "$system" = linux ] && ldd --version 2>&1 | grep -qi musl; then processor=$processor-musl; fi
  echo "$system-$processor"
}

unknown_machine() {
  fail "Cannot install carillon here: there is no executable for $(uname -s) on $(uname -m)" \
    "run it from its source, with Node 26 or later: npm ci && npx bun edge/main.ts dev"
}

# Puts a file of the release into $work.
fetch() {
  case $release in
    http://* | https://*)
      if command -v curl > /dev/null; then
        curl -fsSL -o "$work/$1" "${release%/}/$1" 2> "$work/why"
      elif command -v wget > /dev/null; then
        wget -nv -O "$work/$1" "${release%/}/$1" 2> "$work/why"
      else
        fail "Cannot download carillon: neither curl nor wget is installed" \
          "install one of them; or download $archive and SHA256SUMS in another way, then: sh install.sh --release FOLDER"
      fi
      ;;
    *)
      folder=${release#file://}
      # A URL that was copied from a browser has escapes such as %20.
      [ "$folder" = "$release" ] || [ -d "$folder" ] || folder=$(unescape "${folder#localhost}")
      cp "$folder/$1" "$work/$1" 2> "$work/why"
      ;;
  esac || fail "Cannot get $1 from $release: $(reason)" \
    "sh install.sh --release ADDRESS   (or, in a checkout: npm ci && npm run build && sh install.sh)"
}

unescape() {
  rest=$1
  while [ "$rest" != "${rest#*%[0-9A-Fa-f][0-9A-Fa-f]}" ]; do
    before=${rest%%%[0-9A-Fa-f][0-9A-Fa-f]*}
    rest=${rest#"$before"%}
    printf '%s%b' "$before" "\\0$(printf %o "0x${rest%"${rest#??}"}")"
    rest=${rest#??}
  done
  printf %s "$rest"
}

checksum() {
  for command in "sha256sum" "shasum -a 256" "openssl dgst -sha256 -r"; do
    command -v "${command%% *}" > /dev/null || continue
    $command "$1" | cut -c 1-64
    return
  done
  fail "Cannot verify the download: there is no sha256sum, shasum or openssl" "install openssl, then run this script again"
}

cannot_start() {
  case $platform in
    *-musl) next="apk add libstdc++   (which carillon needs; then run this script again)" ;;
    *) next="run it from its source, with Node 26 or later: npm ci && npx bun edge/main.ts dev" ;;
  esac
  fail "Cannot start carillon on this machine, so it was not installed: $(head -n 1 "$work/why")" "$next"
}

say_next() {
  case ":$PATH:" in
    *":$to:"*)
      first=$(command -v carillon)
      [ "$first" = "$to/carillon" ] || echo "But $first comes first in your PATH: remove one of them."
      ;;
    *)
      echo "$to is not in your PATH. Type this, and add it to your shell's startup file:"
      echo "  export PATH=\"$to:\$PATH\""
      ;;
  esac
  echo "Next: carillon dev"
}

main "$@"
