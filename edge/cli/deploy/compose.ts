/** Docker Compose: all nodes on one machine, each in a container with a volume of its own. */
import { refuse } from "../../config/read.ts";
import { composeOverrides, configFile } from "./files.ts";
import { dockerfile, dockerignore, tlsInVolume, volume, withPlaintext, withSecrets } from "./image.ts";
import {
  asHost,
  type Endpoint,
  etcdPortOf,
  indexOf,
  type Plan,
  type Platform,
  portOf,
  ports,
  schemeOf,
  stopSeconds,
} from "./platform.ts";

export const compose: Platform = {
  usual: { nodes: ["n1", "n2", "n3"] },
  memoryMb: 1_024,
  insteadOfPerMachine:
    "all nodes share this machine already; to use more cores, ask for more nodes: --regions local --nodes-per-region 6",
  token: "env:CARILLON_TOKEN",
  tlsDirectory: tlsInVolume,
  targetOf: (index) => `localhost:${publishedPort(index)}`,
  urlsOf: (plan) =>
    plan.nodes.map(({ name }) => `${schemeOf(plan)}://localhost:${publishedPort(indexOf(plan, name))}`),
  // Containers resolve each other by service name.
  place: ({ name }): Endpoint => ({
    name,
    link: `${asHost(name)}:${ports.link}`,
    http: `http://${name}:${ports.http}`,
  }),
  files: (plan) => ({
    "compose.yaml": composeFile(plan),
    Dockerfile: dockerfile(plan, [...withSecrets, ...withPlaintext(plan)]),
    ".dockerignore": dockerignore("carillon", configFile),
  }),
  resized,
  steps: ({ nodes: [first] }) => [
    "sh up.sh",
    `docker compose exec ${first!.name} carillon kv put hello world`,
  ],
};

function publishedPort(index: number): number {
  return ports.http + index * 10;
}

/** Only one service builds the image: services are built concurrently, and two cannot produce the same tag. */
const build = `    # Builds the image that all nodes use.
    build: .
`;

function serviceOf(node: Endpoint, plan: Plan): string {
  const [index, etcd] = [indexOf(plan, node.name), etcdPortOf(plan)];
  const toExpose = plan.isTls
    ? "To expose this port, add this machine's name to listen.hosts and renew the certificates."
    : "Put a TLS proxy in front before you expose this port.";
  return `  ${word(node.name)}:
    <<: *node
${node === plan.nodes[0] ? build : ""}    environment:
      CARILLON_NODE_NAME: ${JSON.stringify(node.name)}
    volumes: [{ type: volume, source: ${word(node.name)}, target: ${volume} }]
    # Local clients only. ${toExpose}
    ports: ["127.0.0.1:${publishedPort(index)}:${portOf(node, plan)}"${
    etcd === null ? "" : `, "127.0.0.1:${etcd + index * 10}:${etcd}"`
  }]
`;
}

function resized(present: string, before: Plan, after: Plan): string {
  if ([composeFile(before), composeFile(after)].includes(present)) return composeFile(after);
  let text = present.replaceAll("\r\n", "\n");
  const heading = (name: string): string => `^  ["']?${name.replaceAll(".", "\\.")}["']?:.*\n`;
  const insert = (pattern: string, lines: string): void => {
    if (!new RegExp(pattern, "m").test(text)) {
      refuse("compose.yaml: it needs its services and volumes as they were generated");
    }
    text = text.replace(new RegExp(pattern, "m"), (line) => line + lines);
  };
  const entries = (name: string): RegExp => new RegExp(`${heading(name)}(?:\n*   .*\n)*`, "gm");
  const hasBuild = ({ name }: Endpoint): boolean => /^ +build:/m.test(text.match(entries(name))?.[0] ?? "");
  const wasBuilt = before.nodes.some(hasBuild);
  for (const { name } of before.nodes) {
    if (after.nodes.every((node) => node.name !== name)) text = text.replace(entries(name), "");
  }
  for (const node of after.nodes.filter(({ name }) => !entries(name).test(text))) {
    insert("^services:.*\n", `${serviceOf(node, after).replace(build, "")}\n`);
    insert("^volumes:.*\n", `  ${word(node.name)}:\n`);
  }
  if (wasBuilt && !after.nodes.some(hasBuild)) insert(heading(after.nodes[0]!.name), build);
  return text;
}

function composeFile(plan: Plan): string {
  const { label, nodes } = plan;
  const memory = plan.memoryMb === undefined
    ? ""
    : `  # node.memoryMb in ${configFile}\n  mem_limit: ${plan.memoryMb}m\n`;
  const services = nodes.map((node) => serviceOf(node, plan));
  return `# Nodes on one machine: the cluster survives a process crash, but not the loss of the machine.
#
# Start it with "sh up.sh", also after a change. A plain "docker compose up" restarts all changed nodes together,
# which interrupts reads and writes. To start over with empty nodes: docker compose down --volumes
#
# "carillon deploy" generates this file again. Put your changes into ${
    composeOverrides[0]
  }, which it leaves alone.
name: ${label}

x-node: &node
  image: ${label}-node
  # The image is built locally, not pulled from a registry.
  pull_policy: never
  restart: unless-stopped
  # The root token.
  env_file: secrets/token.env
  # A stopping node transfers its leadership first. By default, Docker would kill it after 10 seconds.
  stop_grace_period: ${stopSeconds}s
${memory}  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
${services.join("\n")}
# One volume per node: sharing a data directory would void all consistency guarantees.
volumes:
${nodes.map(({ name }) => `  ${word(name)}:\n`).join("")}`;
}

/** Quotes names that YAML would read as numbers or booleans, such as `on` and `1`. */
function word(name: string): string {
  return /^[a-z]+-?\d+$/i.test(name) ? name : JSON.stringify(name);
}
