/** Docker Compose: all nodes on one machine, each in a container with a volume of its own. */
import { configFile } from "./files.ts";
import { dockerfile, dockerignore, tlsInVolume, volume, withSecrets } from "./image.ts";
import {
  asHost,
  type Endpoint,
  etcdPortOf,
  openFiles,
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
  urlsOf: (plan) => plan.nodes.map((_, index) => `${schemeOf(plan)}://localhost:${publishedPort(index)}`),
  // Containers resolve each other by service name.
  place: ({ name }): Endpoint => ({
    name,
    link: `${asHost(name)}:${ports.link}`,
    http: `http://${name}:${ports.http}`,
  }),
  files: (plan) => ({
    "compose.yaml": composeFile(plan),
    Dockerfile: dockerfile(plan, withSecrets),
    ".dockerignore": dockerignore("carillon", configFile),
  }),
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

function composeFile(plan: Plan): string {
  const { label, nodes } = plan;
  const etcd = etcdPortOf(plan);
  const memory = plan.memoryMb === undefined
    ? ""
    : `  # node.memoryMb in ${configFile}\n  mem_limit: ${plan.memoryMb}m\n`;
  const toExpose = plan.isTls
    ? "To expose this port, add this machine's name to listen.hosts and renew the certificates."
    : "Put a TLS proxy in front before you expose this port.";
  const services = nodes.map((node, index) =>
    `  ${word(node.name)}:
    <<: *node
${index === 0 ? build : ""}    environment:
      CARILLON_NODE_NAME: ${JSON.stringify(node.name)}
    volumes: [{ type: volume, source: ${word(node.name)}, target: ${volume} }]
    # Local clients only. ${toExpose}
    ports: ["127.0.0.1:${publishedPort(index)}:${portOf(node, plan)}"${
      etcd === null ? "" : `, "127.0.0.1:${etcd + index * 10}:${etcd}"`
    }]
`
  );
  return `# Nodes on one machine: the cluster survives a process crash, but not the loss of the machine.
#
# Start it with "sh up.sh", also after a change. A plain "docker compose up" restarts all changed nodes together,
# which interrupts reads and writes. To start over with empty nodes: docker compose down --volumes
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
  # Each connection uses a file descriptor.
  ulimits:
    nofile: ${openFiles}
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
