/** Commands for all keys and logs of a prefix. */
import type { Command } from "../command.ts";
import { waitForErasure } from "./flags.ts";

const prefix = { name: "PREFIX", help: "the keys and logs that begin with this" };

export const placementCommands: readonly Command[] = [
  {
    words: ["place"],
    summary: "move the keys and logs of a prefix to a region, without downtime",
    operands: [prefix, { name: "REGION", help: "their new home: a region, or a group" }],
    flags: [
      { name: "keep-history", help: "refuse a move that would end the history of the keys" },
      { name: "insist", help: "accept a prefix that ends inside a name, and move all that it covers" },
      waitForErasure,
      { name: "dry-run", help: "show the result without changing anything" },
    ],
    client: true,
    examples: ["place tenant/42/ sin --dry-run", "place tenant/42/ sin"],
    notes: [
      "It needs the right place on the keys, and waits up to 2 minutes unless --timeout is given. It is safe to interrupt and repeat: the cluster continues the move.",
      "Global data stays global. To cancel a move: carillon keys cancel REGION --prefix PREFIX",
    ],
    run: async (call) => (await import("../cluster/placement.ts")).place(call),
  },
  {
    words: ["erasure"],
    summary: "check whether an erasure is complete on every node",
    operands: [{ name: "ID", help: "the id that erase, a purge, place or a move has printed" }],
    flags: [waitForErasure],
    client: true,
    examples: ["erasure e1WyJwcmVmaXgiLCJ1c2VyLyIsInVzZXIwIiwibWFpbiJd"],
    notes: ["It lists what remains, and exits with 4 unless the erasure is complete."],
    run: async (call) => (await import("../data/erasure.ts")).erasure(call),
  },
  {
    words: ["locate"],
    summary: "print the regions that serve the keys and logs of a prefix",
    operands: [prefix],
    flags: [{ name: "local", help: "print what the node knows, which needs no quorum and may be stale" }],
    client: true,
    examples: ["locate tenant/42/", "locate tenant/42/ --json | jq .movingTo"],
    run: async (call) => (await import("../cluster/placement.ts")).locate(call),
  },
  {
    words: ["erase"],
    summary: "delete the keys, logs and history of a tenant for good",
    operands: [prefix],
    flags: [
      { name: "dry-run", help: "check and count, without deleting anything" },
      { name: "several-tenants", help: "allow a prefix that may cover several tenants" },
      { name: "unplace", help: "then return the prefix to the region of the keys around it" },
      waitForErasure,
    ],
    client: true,
    examples: ["erase tenant/42/ --dry-run", "erase tenant/42/"],
    notes: [
      "It cannot be undone, and needs the right erase on the keys. Stop the tenant's writers first: the command fails if they leave something.",
      "It waits up to 2 minutes for the deletion unless --timeout is given. If it is interrupted, the cluster continues.",
    ],
    run: async (call) => (await import("../data/erase.ts")).erase(call),
  },
];
