/** Docker without Compose: each node in a container on its machine, which is reached over ssh. */
import { configFile } from "./files.ts";
import {
  copyCertificate,
  copyInvitation,
  dockerfile,
  dockerignore,
  keepKey,
  tlsInVolume,
  volume,
  withConfig,
} from "./image.ts";
import {
  inUrl,
  isThisMachine,
  machineOf,
  openFiles,
  ownEndpoint,
  type Plan,
  type Platform,
  portOf,
  schemeOf,
  stopSeconds,
} from "./platform.ts";
import { hostName } from "../../runtime/system.ts";
import { isHere, namesOf, oneByOne } from "./upgrade.ts";

export const docker: Platform = {
  usual: { nodes: [hostName()] },
  token: "env:CARILLON_TOKEN",
  tlsDirectory: tlsInVolume,
  place: ownEndpoint,
  dataOf: (name) => `the directory "data" in the volume carillon-${name}`,
  files: (plan) => ({
    Dockerfile: dockerfile(plan, withConfig),
    ".dockerignore": dockerignore("carillon", configFile),
    "up.sh": upScript(plan),
  }),
  steps: ({ nodes: [first] }) => {
    const machine = machineOf(first!);
    const where = isThisMachine(machine) ? "" : `DOCKER_HOST=ssh://${inUrl(machine)} `;
    return ["sh up.sh", `${where}docker exec carillon-${first!.name} carillon kv put hello world`];
  },
  runOnNode: (plan) =>
    `${chooseFunction(plan)}\n\nchoose "$node"\nexec docker exec "carillon-$node" carillon "$@"`,
};

function chooseFunction(plan: Plan): string {
  const choices = plan.nodes.map((node) => {
    const machine = machineOf(node);
    return `    ${node.name}) port=${portOf(node, plan)} machine=${machine} url="ssh://${inUrl(machine)}" ;;`;
  });
  return `here=\${DOCKER_HOST-}

${isHere}

# Selects a node's HTTP port and Docker host.
# shellcheck disable=SC2034
choose() {
  case $1 in
${choices.join("\n")}
    *) echo "there is no node $1" >&2 && exit 2 ;;
  esac
  if is_here "$machine"; then url=$here; fi
  if [ -n "$url" ]; then export DOCKER_HOST="$url"; else unset DOCKER_HOST; fi
}`;
}

function upScript(plan: Plan): string {
  const shell = `docker run --rm --interactive --volume "$container:${volume}" --entrypoint sh carillon-node`;
  return `#!/bin/sh
# Starts each node on its machine. Run it again after an upgrade or a change to ${configFile}: it performs a rolling
# restart, without downtime. For selected nodes only: sh up.sh NODE
set -eu
cd "$(dirname "$0")"
${namesOf(plan)}
${chooseFunction(plan)}

up() {
  choose "$1"
  container=carillon-$1
  # Copy the node's private key into its volume, unless the volume already has one.
  if [ -f "secrets/$1.key" ]; then
    ${shell} \\
      -c '${keepKey}' < "secrets/$1.key"
  fi
${copyInvitation(plan, shell)}${
    copyCertificate(plan, shell)
  }  # Stop gracefully, so that the node transfers its leadership first.
  if docker container inspect "$container" >/dev/null 2>&1; then
    docker stop "$container"
    docker rm "$container"
  fi
  # Use the host network, because NAT could change the UDP ports of the nodes. token.env holds the root token.
  # Each connection uses a file descriptor.
  docker run --detach --name "$container" --restart unless-stopped --network host \\
    --volume "$container:${volume}" --env-file secrets/token.env \\
    --env "CARILLON_NODE_NAME=$1" --env "CARILLON_URL=${schemeOf(plan)}://localhost:$port" \\
    --read-only --tmpfs /tmp --cap-drop ALL --security-opt no-new-privileges \\
    ${
    plan.memoryMb === undefined ? "" : `--memory ${plan.memoryMb}m `
  }--ulimit nofile=${openFiles} --stop-timeout ${stopSeconds} carillon-node
}

status() {
  choose "$1"
  docker exec "carillon-$1" carillon status --ndjson
}

# Build before stopping any node, because it takes a while and can fail.
for node in $nodes; do
  choose "$node"
  docker build --tag carillon-node .
done
${oneByOne("docker logs carillon-$2")}`;
}
