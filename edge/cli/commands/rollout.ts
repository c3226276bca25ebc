/** carillon rollout: applies the files of `carillon deploy` to the machines. */
import type { Command, Flag } from "../command.ts";
import { regionFlags } from "./deploy.ts";
import { lost } from "./upgrade.ts";

const dir: Flag = {
  name: "dir",
  value: "DIR",
  help: "directory of the deployment (default: the current one, else the only one in ./deploy)",
};
const flags: readonly Flag[] = [
  dir,
  { name: "dry-run", help: "show the steps without changing anything" },
  {
    name: "wait",
    value: "TIME",
    help: "limit of each wait, such as for a node to become ready (default: 10m)",
  },
  { name: "take-over", value: "OWNER", help: "ignore the lock of this rollout, which must have ended" },
  { name: "overwrite", help: "continue although the nodes have files that this directory has not seen" },
];
const repeatable = "It is safe to interrupt and repeat. A check that cannot be made stops it.";

export const rolloutCommands: readonly Command[] = [
  {
    words: ["rollout", "up"],
    summary: "install or upgrade a deployment, apply edits, or add and remove machines",
    operands: [{
      name: "NODE",
      help: "names of nodes, or of hosts with several (default: all)",
      optional: true,
      many: true,
    }],
    flags: [
      ...flags,
      { name: "restart", help: "also restart nodes whose files have not changed" },
      {
        name: "hold",
        help: 'keep the command level until "rollout finish", so that you can roll the upgrade back',
      },
      {
        name: "new-cluster",
        help: "if no node has data, begin an empty cluster in place of that of cluster.id",
      },
      {
        name: "add",
        value: "MACHINE",
        many: true,
        help: "add this machine; on compose, kubernetes and fly, this node",
      },
      {
        name: "remove",
        value: "MACHINE",
        many: true,
        help: "remove this machine or node permanently, after its data has moved",
      },
      {
        name: "nodes-per-machine",
        value: "N",
        help: "systemd: add or remove nodes until each machine has N; with --add, only the new machines",
      },
      {
        name: "region",
        value: "REGION",
        help: "the region of those machines (default for --add: the one in the machine's name)",
      },
      { name: "zone", value: "ZONE", help: "systemd, docker: the zone of the added machines" },
      { name: "here", help: "systemd: install these nodes on this machine, without ssh" },
    ],
    examples: [
      "rollout up",
      "rollout up --dry-run",
      "rollout up fra-1 --dir deploy/systemd",
      "rollout up --add fra-4",
      "rollout up --nodes-per-machine 4",
    ],
    notes: [
      "It starts the nodes that are down together. Then it restarts those whose files differ, one at a time, each when every group has a quorum without it.",
      "Edited policies need no restart. An edit that conflicts with a change at runtime stops it.",
      repeatable,
    ],
    run: async (call) => (await import("../rollout_up.ts")).up(call),
  },
  {
    words: ["rollout", "finish"],
    summary: "end a held upgrade: raise the command level, which cannot be undone",
    flags: [lost, ...flags],
    examples: ["rollout finish"],
    notes: [repeatable],
    run: async (call) => (await import("../rollout.ts")).finish(call),
  },
  {
    words: ["rollout", "renew"],
    summary: "give the nodes new certificates from the deployment's CA, without a restart",
    flags,
    examples: ["rollout renew"],
    notes: [repeatable],
    run: async (call) => (await import("../rollout.ts")).renew(call),
  },
  {
    words: ["rollout", "replace"],
    summary: "run a node on a new or wiped machine, where it gets its data from the others",
    operands: [{
      name: "NODE",
      help: "name of the node, which it keeps; or a host, for all its nodes in turn",
    }],
    flags: [{ name: "host", value: "HOST", help: "the new machine (default: the same host name)" }, ...flags],
    examples: ["rollout replace fra-2", "rollout replace fra-2 --host fra-4"],
    notes: [repeatable],
    run: async (call) => (await import("../rollout.ts")).replace(call),
  },
  {
    words: ["rollout", "add-region"],
    summary: "add a region to a running deployment, without restarting its nodes",
    operands: [{ name: "REGION", help: "name of the region" }],
    flags: [...regionFlags, ...flags],
    examples: ["rollout add-region syd", "rollout add-region syd --nodes a,b,c --survive region"],
    notes: [repeatable],
    run: async (call) => (await import("../rollout.ts")).addRegion(call),
  },
  {
    words: ["rollout", "fetch"],
    summary: "update a deployment directory from its nodes, or rebuild a lost one",
    flags: [
      ...flags.filter(({ name }) => ["dir", "dry-run", "take-over"].includes(name)),
      { name: "overwrite", help: "also replace your changes that have yet to be rolled out" },
      {
        name: "platform",
        value: "NAME",
        help: "for a lost directory: systemd, docker, compose, kubernetes or fly",
      },
      { name: "via", value: "NODE", help: "with --platform: a node that runs" },
      { name: "host", value: "HOST", help: "systemd, docker: the machine of that node (default: its name)" },
      {
        name: "name",
        value: "NAME",
        help: "compose, kubernetes, fly: name of the cluster (default: carillon)",
      },
    ],
    examples: ["rollout fetch", "rollout fetch --platform systemd --via fra-1"],
    notes: [
      "It changes no node, and keeps the files that it replaces in .rollout. No node has the CA's key, the key of the backups or the clients' tokens.",
    ],
    run: async (call) => (await import("../rollout.ts")).fetchDirectory(call),
  },
  {
    words: ["rollout", "restore"],
    summary: "rebuild a lost region or cluster, with its last backup from before the loss",
    flags: [
      { name: "region", value: "REGION", many: true, help: "a lost region (default: the whole cluster)" },
      {
        name: "host",
        value: "NODE=HOST",
        many: true,
        help: "the new machine of a node (default: the same host name)",
      },
      { name: "yes", help: "carry out the plan without asking" },
      { name: "backup", value: "NAME", help: "another backup than the last from before the loss" },
      {
        name: "from",
        value: "LOCATION",
        many: true,
        help: "file, directory or s3:// URL (default: the nodes' backup.to)",
      },
      {
        name: "identity",
        value: "FILE",
        many: true,
        help: "private key of the backups (default: secrets/backup.key)",
      },
      { name: "discard", help: "also empty machines that may still have data" },
      { name: "partial", help: "accept a backup that lacks some data" },
      {
        name: "layout",
        value: "MODE",
        help: "exact (default), or restore, which lets data change its region",
      },
      { name: "empty", help: "with --region, use no backup, and lose the data that only the region had" },
      ...flags,
    ],
    examples: [
      "rollout restore --region sin",
      "rollout restore --region sin --host sin-1=sin-4",
      "rollout restore --dry-run",
    ],
    notes: [
      "It verifies the backup and shows its plan before it changes anything. Applications get 503 until the data is back, and other regions keep serving.",
      repeatable,
    ],
    run: async (call) => (await import("../rollout_restore.ts")).restore(call),
  },
  {
    words: ["rollout", "run"],
    summary: "run a carillon command on a node of a deployment, with the root token",
    operands: [{ name: "WORD", help: "the command, after --", optional: true, many: true }],
    flags: [dir, { name: "via", value: "NODE", help: "the node (default: $VIA, else the first that runs)" }],
    examples: ["rollout run -- regions ls", "rollout run --via sin-1 -- kv get hello"],
    run: async (call) => (await import("../rollout.ts")).run(call),
  },
  {
    words: ["rollout", "served"],
    summary: "show the certificate that a node serves, without verifying it",
    client: true,
    examples: ["rollout served --url https://fra-1:4100"],
    run: async (call) => (await import("../rollout.ts")).served(call),
  },
];
