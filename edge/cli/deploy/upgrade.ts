/** Shared parts of the generated scripts that start nodes and perform rolling restarts. */
import { addScriptOf, invitationOf } from "./files.ts";
import type { Plan } from "./platform.ts";

/**
 * Shell function `is_here HOST`: whether this machine has the name or address. The files may have been copied, so
 * only the script can know where it runs.
 */
export const isHere: string = `# Whether this machine has the name or address $1.
is_here() {
  { echo localhost; uname -n; hostname -f; hostname -I; } 2>/dev/null | tr ' ' '\\n' | grep -qixF "$1"
}`;

/** Sets $all to the names of all nodes, and $nodes to those that the script was called for. */
export function namesOf({ nodes }: Pick<Plan, "nodes">): string {
  return `all="${nodes.map(({ name }) => name).join(" ")}"\nnodes=\${*:-$all}${checkInvited(nodes)}`;
}

/** A node without its invitation could not start, and the script would wait for it forever. */
function checkInvited(nodes: Plan["nodes"]): string {
  const invited = nodes.filter(({ isInvited }) => isInvited);
  const cases = [...new Set(invited.map(({ region }) => region!))].map((region) => {
    const names = invited.filter((node) => node.region === region).map(({ name }) => name);
    return `    ${names.join(" | ")}) script=${addScriptOf(region)} ;;`;
  });
  return cases.length === 0 ? "" : `
for node in $nodes; do
  case $node in
${cases.join("\n")}
    *) continue ;;
  esac
  [ -s "${invitationOf("$node")}" ] || { echo "$node has not been invited; run: sh $script" >&2 && exit 2; }
done`;
}

/**
 * Shell functions that query a node's status: `is_ready NODE`; `is_well NODE`, which also requires connections to all
 * other nodes; and `wait_until is_ready|is_well NODE`. The response is left in $said. They need `status NODE`, which
 * prints the node's `carillon status --ndjson`. `log` is the command that shows the log of node $2.
 */
export function statusFunctions(log: string): string {
  return `# A node connects to its peers before it is ready, so query each node directly.
is_ready() {
  said=$(status "$1" 2>/dev/null) || true
  case $said in *'"notReady":[]'*) ;; *) return 1 ;; esac
}
is_well() {
  is_ready "$1" || return 1
  case $said in *'"connected":false'*) return 1 ;; esac
}
wait_until() {
  if "$1" "$2"; then return; fi
  what="is ready"
  if [ "$1" = is_well ]; then what="is ready and connected to all other nodes"; fi
  echo "waiting until $2 $what (its log: ${log})"
  until "$1" "$2"; do sleep 1; done
}`;
}

/** Returns a `case` pattern that matches a status which lists the node `name`. */
export function knows(name: string): string {
  return `*"\\"name\\":\\"${name}\\",\\"region\\""*`;
}

/** The end of up.sh, after `namesOf`. It needs `status NODE`, and `up NODE`, which starts or restarts a node. */
export function oneByOne(log: string): string {
  return `${statusFunctions(log)}

# First start the nodes that are not serving. If none is serving, start all together: they need each other to become
# ready.
serving=
known=
for node in $nodes; do
  if is_ready "$node"; then serving="$serving $node " known="$known$said"; fi
done
for node in $nodes; do
  case $serving in *" $node "*) continue ;; esac
  up "$node"
  case $known in ${knows("$node")}) wait_until is_ready "$node" ;; esac
done
# Then restart the others one at a time, each when all nodes that it knows are ready. It does not know new nodes yet.
for node in $serving; do
  wait_until is_well "$node"
  known=$said
  for other in $all; do
    case $known in ${knows("$other")}) wait_until is_well "$other" ;; esac
  done
  echo "restarting $node"
  up "$node"
  wait_until is_well "$node"
done
for node in $nodes; do wait_until is_well "$node"; done
`;
}
