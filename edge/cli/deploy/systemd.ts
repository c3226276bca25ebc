/** systemd: each node is a service on its machine, run by an unprivileged user. */
import { hostName } from "../../runtime/system.ts";
import { exits } from "../command.ts";
import { word } from "../failure.ts";
import { quoteWords } from "./cli_script.ts";
import { configFile, invitationOf, secretPaths } from "./files.ts";
import {
  hasInvited,
  machineOf,
  openFiles,
  ownEndpoint,
  type Plan,
  type Platform,
  stopSeconds,
  tlsFilesIn,
} from "./platform.ts";
import { isHere, knows, namesOf, statusFunctions } from "./upgrade.ts";

const configPath = `/etc/carillon/${configFile}`;
const tokenPath = "/etc/carillon/token";
const tlsDirectory = "/etc/carillon/tls";
const dataPath = "/var/lib/carillon";
const unitFile = "carillon@.service";

export const systemd: Platform = {
  usual: { nodes: [hostName()] },
  token: `file:${tokenPath}`,
  tlsDirectory,
  seesHostFiles: true,
  place: ownEndpoint,
  dataOf: (name) => `${dataPath}/${name}`,
  files: (plan) => ({ [unitFile]: unit, "install.sh": installScript(plan), "up.sh": upScript(plan) }),
  steps: ({ nodes: [first], command, shipsCertificates }) => [
    "sh up.sh",
    `export CARILLON_TOKEN=$(cat secrets/token) CARILLON_URL=${first!.http}${
      shipsCertificates ? ` CARILLON_CA="$PWD/${secretPaths.ca}"` : ""
    }`,
    `until ${command} status --quiet 2>/dev/null; do sleep 1; done`,
    `${command} kv put hello world`,
  ],
  runOnNode,
};

const unit = `# Runs node %i of ${configPath}. install.sh copies this file to /etc/systemd/system.
[Unit]
Description=Carillon node %i
After=network-online.target
Wants=network-online.target
# Retry indefinitely: after a power failure, DNS and disks may come up later than this service.
StartLimitIntervalSec=0

[Service]
User=carillon
StateDirectory=carillon/%i
StateDirectoryMode=0700
ExecStart=/usr/local/bin/carillon start --config ${configPath} --node.name %i --node.data ${dataPath}/%i
# A reload applies changed node keys, tokens and certificates. All other settings need a restart.
ExecReload=/bin/kill -HUP $MAINPID
# A node exits after a disk error. After the restart, it catches up from the other nodes.
Restart=always
RestartSec=1
# This exit code means that the node was removed from the cluster, so a restart would not help.
RestartPreventExitStatus=${exits.removed}
# A stopping node transfers its leadership first.
TimeoutStopSec=${stopSeconds}
# Each connection uses a file descriptor.
LimitNOFILE=${openFiles}

NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectControlGroups=yes

[Install]
WantedBy=multi-user.target
`;

const tls = tlsFilesIn(tlsDirectory);

/** The configuration lists no added node, and tells such a node nothing of the others. */
function settingsFunction(plan: Plan): string {
  const show = `./carillon config show --config "$1" --node.name "$node" --listen.token unknown`;
  if (!hasInvited(plan)) return `settings() { ${show}; }`;
  return `settings() {
  ${show} --node.join "${invitationOf("$node")}" &&
    printf '%s\\t-\\t-\\t%s\\t-\\n' \\
      ${plan.nodes.map(({ name, http }) => `${name} ${word(http)}`).join(" \\\n      ")}
}`;
}

const installInvitation = `# A node of an added region has an invitation instead, and creates its own key.
if [ -f "${invitationOf("$node")}" ]; then
  install -m 600 "${invitationOf("$node")}" "${dataPath}/$node/join.token"
fi
`;

function installScript(plan: Plan): string {
  return `#!/bin/sh
# Installs a node on this machine, or upgrades it: sh install.sh NODE
# It needs ${configFile}, ${unitFile}, secrets/token and, on first install, secrets/NODE.key in its directory.
# For TLS, it also needs ca.crt, NODE.crt and NODE.key in ${secretPaths.tls}.
set -eu
node=\${1:?"specify the node: sh install.sh NODE"}
[ "$(id -u)" = 0 ] || exec sudo sh "$0" "$node"
cd "$(dirname "$0")"

# Until it restarts, a running node still uses its previous addresses and access token.
${settingsFunction(plan)}
new=$(settings ${configFile})
old=$(settings ${configPath} 2>/dev/null) || old=$new
tokens=$({ cat ${tokenPath} || true; echo; cat secrets/token; } 2>/dev/null | sort -u)
# The CA may be changing too. Without one, the system's apply.
authorities=$(ls ${secretPaths.ca} ${tls.ca} 2>/dev/null) || true

# In the output of "config show", only nodes have five columns. The fourth is the HTTP URL.
others() {
  printf '%s\\n' "$old" | awk -F '\\t' -v own="$node" 'NF == 5 && $1 != own && $4 != "" && !seen[$1]++ { print $1 }'
}
# A certificate from a public CA does not list localhost, so this node is also queried at its URL.
urls_of() {
  for shown in "$old" "$new"; do
    printf '%s\\n' "$shown" | awk -F '\\t' -v name="$1" -v own="$node" '
      $1 == "listen.http" { port = $2; sub(/.*:/, "", port) }
      $1 == "tls.cert" && $2 != "-" { secure = "s" }
      NF == 5 && $1 == name { url = $4 }
      END {
        if (name == own) print "http" secure "://localhost:" port
        if (name != own || secure) print url
      }'
  done | awk '!seen[$0]++'
}

# Prints nothing if the node does not respond.
status() {
  for url in $(urls_of "$1"); do
    for ca in $authorities ""; do
      for token in $tokens; do
        answer=$(CARILLON_CA=$ca CARILLON_TOKEN=$token ./carillon status --url "$url" --timeout 5s --ndjson) || true
        case $answer in *"\\"node\\":\\"$1\\""*) printf '%s\\n' "$answer" && return ;; esac
      done
      case $url in http:*) break ;; esac
    done
  done
}
${statusFunctions("journalctl --unit carillon@$2")}

# If this node is not serving, collect the status of the nodes that are.
known=
serves=no
if is_ready "$node"; then
  serves=yes
else
  for other in $(others); do
    if is_ready "$other"; then known="$known$said"; fi
  done
fi

id carillon >/dev/null 2>&1 ||
  useradd --system --user-group --home-dir ${dataPath} --no-create-home --shell /usr/sbin/nologin carillon
install -d -m 755 /etc/carillon ${dataPath}
install -o root -g carillon -m 640 secrets/token ${tokenPath}
# A node refuses a key file that other users can read. An existing key is kept, because "carillon init --rotate" may
# have changed it.
install -d -m 700 "${dataPath}/$node"
if [ -f "secrets/$node.key" ] && [ ! -s "${dataPath}/$node/node.key" ]; then
  install -m 600 "secrets/$node.key" "${dataPath}/$node/node.key"
fi
${
    hasInvited(plan)
      ? installInvitation
      : ""
  }# Also covers files from elsewhere: a key created by root, or the data of a node that was run in another way.
chown -R carillon:carillon "${dataPath}/$node"
if [ ! -f "${dataPath}/$node/node.key" ] && [ ! -f "${dataPath}/$node/join.token" ]; then
  echo "Cannot install $node: its private key is missing. Copy node.key from its data directory to secrets/$node.key" >&2
  exit 1
fi

# If the node could not start, stop here and leave a running node untouched.
set --
case $new in *${tls.cert}*)
  set -- --tls.cert "${secretPaths.tls}/$node.crt" --tls.key "${secretPaths.tls}/$node.key" --tls.ca ${secretPaths.ca} ;;
esac
./carillon config check --config ${configFile} --node.name "$node" --node.data "${dataPath}/$node" "$@"
if [ $# -gt 0 ]; then
  install -d -m 755 ${tlsDirectory}
  install -m 644 ${secretPaths.ca} ${tls.ca}
  install -o root -g carillon -m 640 "${secretPaths.tls}/$node.key" ${tls.key}
  install -m 644 "${secretPaths.tls}/$node.crt" ${tls.cert}
fi

# Replace the executable atomically. A running node keeps the one that it was started with.
install -m 755 carillon /usr/local/bin/carillon.new
mv /usr/local/bin/carillon.new /usr/local/bin/carillon
install -o root -g carillon -m 640 ${configFile} ${configPath}
install -m 644 ${unitFile} /etc/systemd/system/
systemctl daemon-reload
systemctl enable "carillon@$node"

# Restart a serving node only while all nodes are ready, and do not return until it is ready again.
if [ $serves = yes ]; then
  for other in "$node" $(others); do wait_until is_well "$other"; done
fi
echo "restarting $node"
systemctl restart "carillon@$node"
if [ $serves = yes ]; then wait_until is_well "$node"; fi
case $known in ${knows("$node")}) wait_until is_ready "$node" ;; esac
`;
}

/** The token is passed on standard input, because every user of a machine can read the arguments of its processes. */
function runOnNode({ nodes, shipsCertificates }: Plan): string {
  const choices = nodes.map((node) => `  ${node.name}) machine=${machineOf(node)} url=${word(node.http)} ;;`);
  const ca = shipsCertificates ? ` CARILLON_CA=${tls.ca}` : "";
  return `${isHere}

case $node in
${choices.join("\n")}
  *) echo "there is no node $node" >&2 && exit 2 ;;
esac
${quoteWords}
command="CARILLON_TOKEN=\\$(cat) CARILLON_URL='$url'${ca} /usr/local/bin/carillon$words"
if is_here "$machine"; then set -- sh -c; else set -- ssh "$machine"; fi
exec "$@" "$command" < secrets/token`;
}

function upScript(plan: Plan): string {
  const invitation = hasInvited(plan) ? ` "${invitationOf("$node")}"` : "";
  const machines = plan.nodes.map((node) => `    ${node.name}) machine=${machineOf(node)} ;;`);
  return `#!/bin/sh
# Installs each node on its machine. Run it again after an upgrade or a change to ${configFile}: it performs a rolling
# restart, without downtime. If a node is down, start with that one: sh up.sh NODE
set -eu
cd "$(dirname "$0")"
${namesOf(plan)}

${isHere}

for node in $nodes; do
  # The node's ssh host name.
  case $node in
${machines.join("\n")}
    *) echo "there is no node $node" >&2 && exit 2 ;;
  esac
  if is_here "$machine"; then
    sh install.sh "$node"
    continue
  fi
  # Copy only what this node needs: no other node's key, and not the CA's.
  set -- carillon ${configFile} ${unitFile} install.sh secrets/token
  for file in "secrets/$node.key"${invitation} ${secretPaths.ca} "${secretPaths.tls}/$node.crt" "${secretPaths.tls}/$node.key"; do
    if [ -f "$file" ]; then set -- "$@" "$file"; fi
  done
  tar -cf - "$@" | ssh "$machine" 'rm -rf carillon-install && mkdir -m 700 carillon-install && tar -xf - -C carillon-install'
  ssh -t "$machine" "sh carillon-install/install.sh $node && rm -r carillon-install"
done
`;
}
