/** carillon deploy: generates the files that run nodes under a service manager or on a platform. */
import type { Command, Flag } from "../command.ts";
import { config } from "./flags.ts";

const flags: readonly Flag[] = [
  {
    ...config,
    help:
      "configuration file (default: $CARILLON_CONFIG, else the previously generated one, else carillon.toml; without one, a new cluster is created)",
  },
  { name: "name", value: "NAME", help: "name of a new cluster (default: carillon)" },
  { name: "nodes", value: "NAME,…", help: "node names of a new cluster, or of an added region" },
  {
    name: "regions",
    value: "REGION,…",
    help: "regions of a new cluster: one per node, one for all, or each once with --nodes-per-region",
  },
  {
    name: "nodes-per-region",
    value: "N",
    help:
      "nodes in each region; 3 survive the loss of one. Gives each region a group and the key prefix REGION/",
  },
  {
    name: "nodes-per-machine",
    value: "N",
    help:
      "systemd: nodes on each machine, to use its cores. --nodes and --nodes-per-region then name and count machines",
  },
  {
    name: "shards",
    value: "auto|N|off",
    help:
      "groups of each region; off is one group on all its nodes (default for a new cluster: auto, one for every 3 nodes)",
  },
  {
    name: "survive",
    value: "node|region",
    help: "the failure after which each region's group still accepts writes (default: node)",
  },
  {
    name: "replicas",
    value: "home|all|REGION,…",
    help: "where each region's data is stored, besides on its acceptors (default: home)",
  },
  {
    name: "local-reads",
    value: "none|home|all",
    help: "where linearizable reads of each region's data need no round trip (default: none)",
  },
  {
    name: "global",
    value: "PREFIX,…",
    help: "keys and logs that survive any region, and are read locally in all",
  },
  {
    name: "add-region",
    value: "REGION",
    help: "add a region to the running deployment (default: with 3 nodes)",
  },
  {
    name: "hosts",
    value: "HOST,…",
    help: "further names for the certificates of a new cluster, such as a load balancer's",
  },
  {
    name: "tls",
    help: "turn TLS on for an existing cluster; its clients then need https:// URLs and the CA",
  },
  {
    name: "no-tls",
    help: "serve plain HTTP, for a proxy that terminates TLS (default for a new cluster: TLS)",
  },
  { name: "renew", help: "issue new certificates for all nodes, from the existing CA if there is one" },
  {
    name: "backup-to",
    value: "URL",
    help: "schedule backups to s3://BUCKET/PREFIX or a directory; {region} is a node's region",
  },
  {
    name: "backup-endpoint",
    value: "URL",
    help:
      "the S3 server; the nodes get $AWS_ACCESS_KEY_ID, $AWS_SECRET_ACCESS_KEY and any $AWS_SESSION_TOKEN",
  },
  { name: "backup-every", value: "DURATION", help: "interval of the backups (default: 1h)" },
  {
    name: "backup-encrypt",
    help: "encrypt the backups to a new key, secrets/backup.key, which no node gets",
  },
  { name: "backup-unencrypted", help: "store the backups in S3 without encryption" },
  { name: "out", value: "DIR", help: "output directory (default: deploy/PLATFORM)" },
  { name: "print", help: "print the files instead of writing them" },
  {
    name: "force",
    help: "replace files that differ from the generated ones, and list the edits that this drops",
  },
];
/** Those that describe an added region. */
export const regionFlags: readonly Flag[] = flags.filter(({ name }) =>
  ["nodes", "nodes-per-region", "nodes-per-machine", "shards", "survive", "replicas", "local-reads"].includes(
    name,
  )
);
const image: Flag = {
  name: "image",
  value: "IMAGE",
  help: "container image of a node; none builds one from the executable (default: as before, else none)",
};

interface Row {
  readonly platform: string;
  readonly summary: string;
  readonly flags?: readonly Flag[];
  readonly examples: readonly string[];
}

const rows: readonly Row[] = [
  {
    platform: "systemd",
    summary: "generate files that run the nodes as systemd services",
    examples: [
      "deploy systemd  # one node, on this machine",
      "deploy systemd --nodes fra-1,fra-2,fra-3  # node names are ssh host names",
      "deploy systemd --regions fra,iad,sin --nodes-per-region 3  # on fra-1, fra-2, fra-3, iad-1, …",
      "deploy systemd --regions fra --nodes-per-region 3 --nodes-per-machine 4  # 12 nodes in 4 shards",
      "deploy systemd --config carillon.toml",
    ],
  },
  {
    platform: "docker",
    summary: "generate files that run each node in a Docker container on its own machine",
    flags: [image],
    examples: [
      "deploy docker",
      "deploy docker --nodes fra-1,fra-2,fra-3",
      "deploy docker --regions fra,iad,sin --nodes-per-region 3",
    ],
  },
  {
    platform: "compose",
    summary: "generate files that run a cluster on one machine with Docker Compose",
    flags: [image],
    examples: ["deploy compose", "deploy compose --nodes a,b,c --print"],
  },
  {
    platform: "kubernetes",
    summary: "generate files that run a cluster in Kubernetes",
    flags: [image],
    examples: [
      "deploy kubernetes --name orders --image registry.example.com/carillon:0.5.0",
      "deploy kubernetes --regions us-east-1,us-west-2,eu-west-1 --nodes-per-region 3 --survive region",
    ],
  },
  {
    platform: "fly",
    summary: "generate files that run a cluster on Fly.io",
    flags: [image],
    examples: [
      "deploy fly --regions fra,iad,sin --nodes-per-region 3",
      "deploy fly --add-region syd",
      "deploy fly --no-tls  # Fly's proxy terminates TLS",
    ],
  },
];

export const deployCommands: readonly Command[] = rows.map((row) => ({
  words: ["deploy", row.platform],
  summary: row.summary,
  flags: [...flags, ...row.flags ?? []],
  examples: row.examples,
  notes: [
    "The command runs nothing. It prints the commands to run to standard output, and everything else to standard error.\nSecrets are written to a separate directory that only you can read. All other files are safe to commit.",
    "Without --nodes-per-region, --nodes-per-machine or a flag of a policy, all nodes form one group, and each stores everything.",
    "A new cluster gets TLS from a private CA, a root token, a token for applications and one for metrics.\nAn existing cluster keeps its tokens, keys and CA, and uses TLS only if it did before or you pass --tls.",
  ],
  run: async (call) => (await import("../deploy.ts")).deploy(call),
}));
