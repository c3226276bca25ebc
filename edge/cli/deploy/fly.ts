/**
 * Fly.io: each node is a separate app with one machine and one volume. Within one app, Fly restarts machines of
 * different process groups at the same time, and gives none of them a stable name.
 */
import { refuse } from "../../config/read.ts";
import { configFile, nodeFilesDirectory } from "./files.ts";
import {
  configDirectory,
  copy,
  dockerfile,
  dockerignore,
  storeInvitation,
  tlsInVolume,
  volume,
  withConfig,
  withPlaintext,
} from "./image.ts";
import {
  type DeployNode,
  type Endpoint,
  hostOf,
  openFiles,
  type Plan,
  type Platform,
  portOf,
  ports,
  stopSeconds,
  tlsFilesIn,
} from "./platform.ts";

export const startFile = "start.sh";

export const fly: Platform = {
  usual: { nodes: ["n1", "n2", "n3"], regions: ["fra", "iad", "sin"] },
  namesAreGlobal: true,
  insteadOfPerMachine:
    "each node has a small machine of its own; ask for more nodes: --regions fra --nodes-per-region 6",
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
      ...withPlaintext(plan),
      ...withConfig,
      "",
      "# Fly creates volumes owned by root, so the script starts as root and then switches to the node's user.",
      ...copy(startFile, configDirectory, 755),
      `ENTRYPOINT ["${configDirectory}/${startFile}"]`,
    ]),
    ".dockerignore": dockerignore("carillon", configFile, startFile),
    [startFile]: startScript(plan),
  }),
  steps: ({ nodes: [first] }) => [
    "sh up.sh",
    `fly ssh console --app ${appOf(first!)} --command "carillon kv put hello world"`,
  ],
};

export function appOf(node: Endpoint): string {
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
# So are its certificate and TLS key. After a renewal, the volume has newer ones until the next deployment, so only
# changed secrets replace the files.
mkdir -p ${tlsInVolume}
if [ "$TLS_CERT$TLS_CA." != "$(cat ${tlsInVolume}/deployed 2>/dev/null && echo .)" ]; then
  (
    umask 077
    printf '%s\\n' "$TLS_CERT" > ${tls.cert}
    printf '%s\\n' "$TLS_KEY" > ${tls.key}
    printf '%s\\n' "$TLS_CA" > ${tls.ca}
    sync
    printf %s "$TLS_CERT$TLS_CA" > ${tlsInVolume}/deployed
  )
fi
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

const storeFiles = `
# The files of secrets/node, as NAME:BASE64 with commas between.
IFS=, read -ra files <<< "\${NODE_FILES:-}"
for file in "\${files[@]}"; do
  [ -n "$file" ] || continue
  base64 -d <<< "\${file##*:}" | install -o carillon -m 600 /dev/stdin "${nodeFilesDirectory}/\${file%:*}"
done
unset NODE_FILES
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
${plan.shipsCertificates ? storeCertificate : ""}${takeInvitation}${storeFiles}
# Each connection uses a file descriptor.
ulimit -n ${openFiles} 2>/dev/null || true
exec setpriv --reuid carillon --regid carillon --clear-groups --no-new-privs carillon start
`;
}
