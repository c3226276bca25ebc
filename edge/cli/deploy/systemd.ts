/** systemd: each node is a service on its machine, run by an unprivileged user. */
import { isExposed } from "../../client/clear_text.ts";
import { hostName } from "../../runtime/system.ts";
import { exits } from "../command.ts";
import { configFile, dropInDirectory, secretPaths } from "./files.ts";
import { plaintextVariable } from "./image.ts";
import { openFiles, ownEndpoint, type Plan, type Platform, stopSeconds } from "./platform.ts";
import { script } from "./scripts.ts";

export const configPath: string = `/etc/carillon/${configFile}`;
export const tokenPath = "/etc/carillon/token";
export const tlsDirectory = "/etc/carillon/tls";
export const dataPath = "/var/lib/carillon";
export const unitFile = "carillon@.service";

export const systemd: Platform = {
  usual: { nodes: [hostName()] },
  token: `file:${tokenPath}`,
  tlsDirectory,
  seesHostFiles: true,
  place: ownEndpoint,
  dataOf: (name) => `${dataPath}/${name}`,
  files: (plan) => ({
    [unitFile]: unit(plan),
    "install.sh": script(
      "Installs or upgrades a node on this machine: sh install.sh NODE",
      "up",
      '--here "$@"',
    ),
  }),
  steps: ({ nodes: [first], command, shipsCertificates }) => [
    "sh up.sh",
    `export CARILLON_TOKEN=$(cat secrets/token) CARILLON_URL=${first!.http}${
      shipsCertificates ? ` CARILLON_CA="$PWD/${secretPaths.ca}"` : ""
    }${isExposed(new URL(first!.http)) ? " CARILLON_ALLOW_HTTP=1" : ""}`,
    `${command} kv put hello world`,
  ],
};

function unit({ backupDirectories = [], isTls }: Plan): string {
  // With the dash, a node also starts while the directory is missing.
  const writable = [...new Set(backupDirectories)].map((path) =>
    `ReadWritePaths=${JSON.stringify(`-${path.replaceAll("%", "%%")}`)}\n`
  );
  return `# Runs node %i of ${configPath}. A rollout copies this file to /etc/systemd/system.
# "carillon deploy" generates it again. Put your changes into ${dropInDirectory}/NAME.conf beside it.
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
${
    isTls
      ? ""
      : `Environment=${plaintextVariable}=on\n`
  }ExecStart=/usr/local/bin/carillon start --config ${configPath} --node.name %i --node.data ${dataPath}/%i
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
${writable.join("")}ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectControlGroups=yes

[Install]
WantedBy=multi-user.target
`;
}
