/** Commands that create node keys and run nodes. */
import { variableOf } from "../../config/settings.ts";
import type { Command } from "../command.ts";
import { config, insecure, settingFlags } from "./flags.ts";

/** The settings of a standalone node, so that `dev` can follow the remedy of any message. It has its own flags for ports. */
const standalone =
  /^(node\.(data|memoryMb|watches|cacheMb|slowRequest)$|listen\.(token|plaintext|hosts|origins|denoKv)$|(store|backup|tls|durability)\.)/;
const devDefaults: Readonly<Record<string, string>> = {
  "node.data": "(the same as --data)",
  "listen.origins": "(default: pages on localhost)",
};

/** For the flags of `start` that `dev` and `demo` lack. The closest spelling would be an unrelated setting. */
const onlyInStart: Readonly<Record<string, string>> = Object.fromEntries(
  ["config", "c", "join", ...settingFlags.map(({ name }) => name)].map((name) => [
    name,
    'it belongs to "carillon start", which runs a node with a configuration',
  ]),
);

export const nodeCommands: readonly Command[] = [
  {
    words: ["init"],
    summary: "create a node key and print the node's entry for the configuration file",
    flags: [
      config,
      { name: "rotate", help: "add a new node key, keeping the existing ones" },
      {
        name: "drop",
        help: "delete the node's old keys; without a stored configuration, those that the file does not list",
      },
      {
        name: "token",
        value: "NODE",
        help: "create a join token for a node that has no key yet, and print its configuration line",
      },
      {
        name: "valid",
        value: "TIME",
        help: "with --token: time within which the node must first connect (default: 1h)",
      },
      ...settingFlags.filter(({ name }) => /^(node|listen\.(http|link)|tls\.cert)/.test(name)),
    ],
    examples: [
      "init --node.name fra-1 --node.data /var/lib/carillon",
      "init --node.name fra-1 --listen.link fra-1.internal:4101  # add >> carillon.toml to write the entry there",
      "init --token fra-2 --valid 2h  # prints two lines: one for fra-2, one for the configuration file",
      "init --rotate  # once the node has announced the new key, run carillon init --drop",
    ],
    notes: [
      "The private key is stored in node.key in the data directory. Only its owner can read it, and it is never overwritten.\nA node accepts the peers whose keys its configuration file lists, and reloads that list within seconds, without a restart.",
    ],
    run: async (call) => (await import("../node/init.ts")).init(call),
  },
  {
    words: ["cert"],
    summary: "create a private CA and TLS certificates for nodes and etcd clients",
    operands: [{
      name: "NODE",
      help:
        "a name, or NAME=HOST,HOST with its DNS names and IP addresses (default: all nodes in the configuration file)",
      optional: true,
      many: true,
    }],
    flags: [
      config,
      {
        name: "dir",
        value: "DIR",
        help: "directory of ca.crt, ca.key, NAME.crt and NAME.key (default: tls)",
      },
      {
        name: "client",
        value: "TOKEN",
        many: true,
        help:
          "write clients/TOKEN.crt and .key, with which an etcd client has the rights of the token of this name, or of root; then NODE has no default",
      },
      { name: "valid", value: "TIME", help: "lifetime of the certificates (default: 730d)" },
    ],
    examples: [
      "cert fra-1=fra-1.example,10.0.0.1 iad-1=iad-1.example",
      "cert --config carillon.toml  # for all nodes, with the hosts of their addresses",
      "cert fra-1 --valid 90d  # renews the certificate, for the same hosts",
      "cert --client kube  # for a port with tls.etcdClientCa",
    ],
    notes: [
      "The CA in the directory is reused and never overwritten. Only their owner can read the keys.\nA node's certificate is also valid for localhost, 127.0.0.1 and ::1.",
    ],
    run: async (call) => (await import("../node/cert.ts")).cert(call),
  },
  {
    words: ["dev"],
    summary: "run a single in-memory node without configuration",
    flags: [
      { name: "data", value: "DIR", help: "store data in this directory (default: in memory)" },
      { name: "port", short: "p", value: "PORT", help: "HTTP port (default: 4100; 0 picks a free port)" },
      { name: "host", value: "HOST", help: "address to listen on (default: 127.0.0.1)" },
      {
        name: "token",
        value: "TOKEN",
        help: "require this root token, to try out carillon token (default: none)",
      },
      { name: "etcd", help: "also serve etcd v3 clients, on port 2379" },
      { name: "etcd-port", value: "PORT", help: "serve etcd v3 clients on this port (0 picks a free port)" },
      insecure,
      ...settingFlags.filter(({ name }) => standalone.test(name)).map((flag) => ({
        ...flag,
        help: flag.help.replace(/\(default: .*\)$/, (usual) => devDefaults[flag.name] ?? usual),
      })),
    ],
    insteadOf: {
      ...onlyInStart,
      "listen.http": "use --port PORT, and --host HOST for another address",
      listen: "use --port PORT, and --host HOST for another address",
      "listen.etcd": "use --etcd-port PORT",
      durability: "use --durability.ack",
      regions: 'for several regions, use "carillon demo"',
    },
    examples: [
      "dev",
      "dev --etcd",
      "dev --data ./data --port 4200",
      "dev --listen.origins https://app.example",
    ],
    notes: [
      "In the container image, it listens on all interfaces, and prints a new token unless you give one.",
    ],
    run: async (call) => (await import("../node/dev.ts")).dev(call),
  },
  {
    words: ["start"],
    summary: "run a node of a cluster",
    flags: [
      config,
      ...settingFlags,
      insecure,
      {
        name: "join",
        value: "INVITATION",
        help: "join a cluster (default: $CARILLON_INVITATION, which is not visible in ps)",
      },
      { name: "stop-with-input", help: "stop when standard input is closed (for programs that start nodes)" },
    ],
    examples: ["start --config carillon.toml", "start --node.name fra-2 --node.data /var/lib/carillon"],
    notes: [
      `Every setting can be a flag, an environment variable or a key in the file: --listen.http, ${
        variableOf("listen.http")
      }, http in [listen].\nA flag overrides a variable, and a variable overrides the file. To see the effective values: carillon config show --origin`,
    ],
    run: async (call) => (await import("../node/start.ts")).start(call),
  },
  {
    words: ["demo"],
    summary: "run a multi-region cluster on this machine, with simulated network latency",
    flags: [
      { name: "regions", value: "NAMES", help: "comma-separated region names (default: fra,iad,sin)" },
      {
        name: "nodes-per-region",
        value: "N",
        help: "1 to 3 (default: 3, or 1 with more than three regions)",
      },
      {
        name: "replicas",
        value: "WHERE",
        help: "where a region's data is stored: all or home (default: all)",
      },
      {
        name: "port",
        short: "p",
        value: "PORT",
        help: "HTTP port of the first node; the other ports follow it (default: 4100; 0 picks free ports)",
      },
      {
        name: "delay",
        value: "A-B=MS",
        many: true,
        help: "round-trip time between two regions, such as fra-iad=88; all=0 disables delays",
      },
      { name: "durability", value: "MODE", help: "sync, async or memory (default: sync)" },
      { name: "seconds", value: "N", help: "stop after N seconds" },
      { name: "exit-after-ready", help: "stop once the first measurements are printed" },
      {
        name: "clean-up",
        value: "DIR",
        help: "internal: stop the nodes and delete DIR if the demo is killed",
      },
    ],
    insteadOf: {
      ...onlyInStart,
      "listen.http": "use --port PORT",
      "listen.origins": `set the variable ${variableOf("listen.origins")}`,
      "durability.ack": "use --durability",
      nodes: "use --nodes-per-region N",
    },
    examples: [
      "demo",
      "demo --regions fra,iad,sin --replicas home",
      "demo --delay fra-iad=88 --delay fra-sin=158",
    ],
    notes: [
      "The demo serves a web page on the first port + 9, which shows the regions and offers the same controls as the keys.",
      `Its nodes take settings from variables, such as ${
        variableOf("listen.origins")
      }=http://localhost:5173.`,
      "Keys while it runs: f shows a fail-over, t a cross-region transaction, k kills a node, p cuts off a region, r repairs both, m measures again, q quits.",
    ],
    run: async (call) => {
      const left = call.text("clean-up");
      return left === undefined
        ? (await import("../demo.ts")).demo(call)
        : (await import("../demo/keeper.ts")).keep(left);
    },
  },
];
