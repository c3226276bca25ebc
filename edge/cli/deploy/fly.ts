/**
 * Fly.io: each node is a separate app with one machine and one volume. Within one app, Fly restarts machines of
 * different process groups at the same time, and gives none of them a stable name.
 */
import { refuse } from "../../config/read.ts";
import { quoteWords } from "./cli_script.ts";
import { configFile, invitationOf, secretPaths } from "./files.ts";
import {
  configDirectory,
  dockerfile,
  dockerignore,
  storeInvitation,
  tlsInVolume,
  volume,
  withConfig,
} from "./image.ts";
import {
  type DeployNode,
  type Endpoint,
  hasInvited,
  hostOf,
  openFiles,
  type Plan,
  type Platform,
  portOf,
  ports,
  stopSeconds,
  tlsFilesIn,
} from "./platform.ts";
import { namesOf, oneByOne } from "./upgrade.ts";

const startFile = "start.sh";

export const fly: Platform = {
  usual: { nodes: ["n1", "n2", "n3"], regions: ["fra", "iad", "sin"] },
  namesAreGlobal: true,
  token: "env:CARILLON_TOKEN",
  tlsDirectory: tlsInVolume,
  hostsOf: (node) => [`${appOf(node)}.flycast`, `${appOf(node)}.fly.dev`],
  place({ name }, { label }): Endpoint {
    const host = `${label}-${name.toLowerCase().replace(/[^a-z0-9]+/g, "-")}.internal`;
    return { name, link: `${host}:${ports.link}`, http: `http://${host}:${ports.http}` };
  },
  files: (plan) => ({
    ...Object.fromEntries(plan.nodes.map((node) => [`${node.name}.toml`, appFile(node, plan)])),
    Dockerfile: dockerfile(plan, [
      ...withConfig,
      "",
      "# Fly creates volumes owned by root, so the script starts as root and then switches to the node's user.",
      `COPY --chmod=755 ${startFile} ${configDirectory}/`,
      "USER root",
      `ENTRYPOINT ["${configDirectory}/${startFile}"]`,
    ]),
    ".dockerignore": dockerignore("carillon", configFile, startFile),
    [startFile]: startScript(plan),
    "up.sh": upScript(plan),
  }),
  steps: ({ nodes: [first] }) => [
    "sh up.sh",
    `fly ssh console --app ${appOf(first!)} --command "carillon kv put hello world"`,
  ],
  runOnNode: () =>
    `${appFunction}\n\n${quoteWords}\nexec fly ssh console --quiet --app "$(app_of "$node")" --command "carillon$words"`,
};

const appFunction = `app_of() { sed -n 's/^app = "\\(.*\\)"/\\1/p' "$1.toml"; }`;

function appOf(node: Endpoint): string {
  return hostOf(node).replace(/\.internal$/, "");
}

function appFile(node: DeployNode, plan: Plan): string {
  const port = portOf(node, plan);
  const { name, region = "" } = node;
  if (!/^[a-z]{3}$/.test(region)) {
    refuse(
      `node "${name}": its region is ${
        JSON.stringify(region)
      }, which is not a Fly region; specify one for each node with --regions or in the file, such as fra,iad,sin (list them with: fly platform regions)`,
    );
  }
  return `# Node ${name}: one machine with one volume. Other nodes reach it by its app name, which is stable when the
# machine's address changes.
app = "${appOf(node)}"
primary_region = "${region}"

# A stopping node transfers its leadership first. By default, Fly would send SIGINT and kill it after 5 seconds.
kill_signal = "SIGTERM"
kill_timeout = "${stopSeconds}s"

[env]
CARILLON_NODE_NAME = "${name}"

[[mounts]]
source = "data"
destination = "${volume}"
initial_size = "10gb"
# Never restore a snapshot of this volume: the node would forget votes it has cast, which can undo acknowledged writes.
# Replace a lost node with an empty one, and use "carillon backup save" for backups. For an existing volume:
# fly volumes update VOLUME --scheduled-snapshots=false --app ${appOf(node)}
scheduled_snapshots = false

# Under steady load, Fly throttles a shared CPU to a sixteenth of a core, and the other nodes then suspect this one.
# Memory holds the keys and a cache (node.cacheMb); values and records are stored on the volume.
[[vm]]
size = "performance-${cpusFor(plan)}x"
memory = "${Math.max(2, Math.ceil((plan.memoryMb ?? 0) / 1_024))}gb"

# "fly deploy" waits until this check passes.
[checks.ready]
type = "http"
port = ${port}
method = "get"
path = "/readyz"${plan.isTls ? checkOverTls : ""}
interval = "10s"
timeout = "5s"
grace_period = "30s"

[[restart]]
policy = "always"

# Without a service, only apps in your organization can reach the node; UDP works between them. To expose the node
${plan.isTls ? passThrough(port) : throughProxy(port)}`;
}

/** Fly allows 8 GiB for each CPU, and sizes that are powers of two. */
function cpusFor({ memoryMb = 0 }: Plan): number {
  return 2 ** Math.ceil(Math.log2(Math.max(1, memoryMb / 8_192)));
}

const checkOverTls = `
protocol = "https"
# Fly does not know the private CA. The check sends no token.
tls_skip_verify = true`;

function throughProxy(port: number): string {
  return `# through Fly's TLS proxy (clients need a token), uncomment:
# [http_service]
# internal_port = ${port}
# force_https = true
# auto_stop_machines = "off"
`;
}

function passThrough(port: number): string {
  return `# to clients that trust your CA, allocate a dedicated address (fly ips allocate-v4) and uncomment the service below.
# It has no handlers, so the node terminates TLS. For Fly's public certificate and [http_service], which sends plain
# HTTP to the node, generate the files with --no-tls instead.
# [[services]]
# protocol = "tcp"
# internal_port = ${port}
# auto_stop_machines = "off"
# ports = [{ port = 443 }]
`;
}

const tls = tlsFilesIn(tlsInVolume);

const storeCertificate = `
# So are its certificate and TLS key, which may have been renewed.
mkdir -p ${tlsInVolume}
(
  umask 077
  printf '%s\\n' "$TLS_CERT" > ${tls.cert}
  printf '%s\\n' "$TLS_KEY" > ${tls.key}
  printf '%s\\n' "$TLS_CA" > ${tls.ca}
)
unset TLS_CERT TLS_KEY TLS_CA
chown -R carillon:carillon ${tlsInVolume}
`;

const takeInvitation = `
# A node of an added region has an invitation instead, and creates its own key.
if [ -n "\${INVITATION:-}" ]; then
  printf '%s\\n' "$INVITATION" | (${storeInvitation})
  chown carillon:carillon data data/join.token
fi
unset INVITATION
`;

function startScript(plan: Plan): string {
  return `#!/bin/bash
# Starts the node on its machine.
set -eu
cd ${volume}
chown carillon:carillon .
chmod 700 .

# The node's private key is an app secret. A node refuses a key file that other users can read. An existing key is
# kept, because "carillon init --rotate" may have changed it.
if [ ! -s node.key ] && [ -n "\${NODE_KEY:-}" ]; then
  (umask 077; printf '%s\\n' "$NODE_KEY" > node.key)
fi
unset NODE_KEY
if [ -e node.key ]; then chown carillon:carillon node.key; fi
${plan.shipsCertificates ? storeCertificate : ""}${hasInvited(plan) ? takeInvitation : ""}
# Each connection uses a file descriptor.
ulimit -n ${openFiles} 2>/dev/null || true
exec setpriv --reuid carillon --regid carillon --clear-groups --no-new-privs carillon start
`;
}

const stageCertificate = `
# Sets the node's certificate and TLS key for its next start. The CA's key stays on this machine.
stage_certificate() {
  fly secrets set --app "$app" --stage TLS_CERT=- < "${secretPaths.tls}/$1.crt"
  fly secrets set --app "$app" --stage TLS_KEY=- < "${secretPaths.tls}/$1.key"
  fly secrets set --app "$app" --stage TLS_CA=- < ${secretPaths.ca}
}
`;

function upScript(plan: Plan): string {
  const stage = (indent: string): string => plan.shipsCertificates ? `${indent}stage_certificate "$1"\n` : "";
  const key = `fly secrets set --app "$app" --stage NODE_KEY=- < "secrets/$1.key"`;
  const invitation = `"${invitationOf("$1")}"`;
  // An invitation is also set for an existing machine, because the earlier one may have expired.
  const identity = hasInvited(plan)
    ? `    [ -f ${invitation} ] || ${key}
  fi
  if [ -f ${invitation} ]; then
    fly secrets set --app "$app" --stage INVITATION=- < ${invitation}`
    : `    ${key}`;
  return `#!/bin/sh
# Creates and starts an app for each node. Run it again after an upgrade or a change to ${configFile}: it performs a
# rolling restart, without downtime. For selected nodes only: sh up.sh NODE
set -eu
cd "$(dirname "$0")"
${namesOf(plan)}

${appFunction}

status() { fly ssh console --quiet --app "$(app_of "$1")" --command "carillon status --ndjson"; }
${plan.shipsCertificates ? stageCertificate : ""}
up() {
  app=$(app_of "$1")
  case $serving in
    *" $1 "*)
${stage("      ")}      fly deploy --app "$app" --config "$1.toml" --ha=false
      return
      ;;
  esac
  if ! fly machine list --app "$app" --json 2>/dev/null | grep -q '"id"'; then
    # App names are globally unique. If this one is taken, change cluster.name.
    fly status --app "$app" >/dev/null 2>&1 || fly apps create "$app"
    fly secrets import --app "$app" --stage < secrets/token.env
${identity}
  fi
${stage("  ")}  # Do not wait for readiness: it may depend on nodes that do not exist yet.
  fly deploy --app "$app" --config "$1.toml" --ha=false --strategy immediate
}

${oneByOne('fly logs --app $(app_of "$2")')}`;
}
