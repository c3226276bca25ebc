# shellcheck shell=bash
# Runs and judges the steps of .ci/run and of the release command. The last line is "N passed, N failed" over all
# steps, and the exit code matches it.
set -uo pipefail

# A test whose prerequisite is missing fails instead of being skipped.
export CI=1
# Colours would hide the counts from `suite`, and options can filter the tests.
unset FORCE_COLOR BUN_OPTIONS

PATH=$PWD/node_modules/.bin:$PATH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# `timeout` gives each command its own process group, which Ctrl-C does not reach.
trap 'touch "$work/stopped"; cat "$work"/*.pid 2>/dev/null | xargs -r kill 2>/dev/null; wait; exit 130' HUP INT TERM

say() { printf '\n=== %s (at %d s)\n' "$*" "$SECONDS"; }

# tally <passed> <failed>: kept in a file, because checks may run in the background.
tally() { echo "$1 $2" >>"$work/tally"; }

# Prints the slowest files and the duration of each part, repeats the failures, and exits.
finish() {
  if [ -s "$work/slow" ]; then
    say "the slowest files"
    sort -rn "$work/slow" | head -n 25
  fi
  if [ -s "$work/parts" ]; then
    say "the parts"
    cat "$work/parts"
  fi
  if [ -s "$work/failed" ]; then
    say "failures"
    tail -n 150 "$work/failed"
    # Again without their output, for a viewer that keeps only the last lines.
    echo
    grep -a '^(fail)' "$work/failed" | sort -u | head -n 20
  fi
  local open=("$work"/open/*)
  [ ! -e "${open[0]}" ] || printf '\nTo run what has not passed: .ci/run %s\n' "${open[*]##*/}"
  awk '{ passed += $1; failed += $2 } END { printf "\n%d passed, %d failed\n", passed, failed; exit failed > 0 }' "$work/tally"
  exit
}

# limited <output file> <seconds> <command…>
limited() {
  local out=$1 limit=$2 code
  shift 2
  [ ! -e "$work/stopped" ] || exit 130
  # In the background, because only `wait` lets a trap run before the command has ended.
  { (echo "$BASHPID" >"$out.pid" && exec timeout -k 30 "$limit" "$@") 2>&1 | tee "$out"; } &
  wait $!
  code=$?
  rm -f "$out.pid"
  [ "$code" -ne 124 ] || echo "(fail) stopped at its limit of $limit s" | tee -a "$out"
  return "$code"
}

# step <name> <seconds> <command…>: passes or fails as a whole.
step() {
  local name=$1 limit=$2 out code
  shift 2
  say "$name"
  out=$(mktemp -p "$work")
  limited "$out" "$limit" "$@"
  code=$?
  if [ "$code" -eq 0 ]; then
    tally 1 0
  else
    echo "(fail) $name: exit $code"
    # A simulator's last lines name the seed, without which its failure cannot be replayed.
    { echo "--- $name"; tail -n 25 "$out"; echo "(fail) $name: exit $code"; } >>"$work/failed"
    tally 0 1
    return 1
  fi
}

# suite <name> <seconds> <command…>: counts its own tests, as bun test does (" 3 pass", " 0 fail") or as our runners do
# ("3 passed, 0 failed"). No count, no test, or a bad exit without a failed test is a failure.
suite() {
  local name=$1 limit=$2 out code good bad
  shift 2
  say "$name"
  out=$(mktemp -p "$work")
  limited "$out" "$limit" "$@"
  code=$?
  good=$(grep -aoE '^ *[0-9]+ pass(ed, [0-9]+ failed)?$' "$out" | tail -n 1 | grep -oE '[0-9]+' | head -n 1)
  bad=$(grep -aoE '^ *[0-9]+ fail$|^[0-9]+ passed, [0-9]+ failed$' "$out" | tail -n 1 | grep -oE '[0-9]+' | tail -n 1)
  if [ -z "$good" ] || [ -z "$bad" ]; then
    echo "(fail) $name: exit $code without a count of tests"
    good=${good:-0} bad=1
  elif [ "$code" -ne 0 ] && [ "$bad" -eq 0 ]; then
    echo "(fail) $name: exit $code although no test failed"
    bad=1
  elif [ "$good" -eq 0 ] && [ "$bad" -eq 0 ]; then
    echo "(fail) $name: no test has run"
    bad=1
  fi
  sed -n 's/^(slow) //p' "$out" >>"$work/slow"
  if [ "$bad" -gt 0 ]; then
    # The runners print the error before the name of the test.
    { echo "--- $name"; grep -aE -B 25 '^\(fail\)' "$out" || tail -n 40 "$out"; } >>"$work/failed"
  fi
  tally "$good" "$bad"
  [ "$bad" -eq 0 ]
}

# in_background <command…>: its output is held back until `join_background`.
background=()
in_background() {
  background+=("$(mktemp -p "$work")")
  "$@" >"${background[-1]}" 2>&1 &
}

join_background() {
  wait
  cat /dev/null "${background[@]}"
  background=()
}
