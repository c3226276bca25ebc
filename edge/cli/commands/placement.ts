/** Commands for the home region of a prefix. */
import type { Command } from "../command.ts";

const prefix = { name: "PREFIX", help: "the keys and logs that begin with this" };

export const placementCommands: readonly Command[] = [
  {
    words: ["place"],
    summary: "move the keys and logs of a prefix to a region, without downtime",
    operands: [prefix, { name: "REGION", help: "their new home: a region, or a group" }],
    flags: [
      { name: "keep-history", help: "refuse a move that would end the history of the keys" },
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
    words: ["locate"],
    summary: "print the regions that serve the keys and logs of a prefix",
    operands: [prefix],
    flags: [{ name: "local", help: "print what the node knows, which needs no quorum and may be stale" }],
    client: true,
    examples: ["locate tenant/42/", "locate tenant/42/ --json | jq .movingTo"],
    run: async (call) => (await import("../cluster/placement.ts")).locate(call),
  },
];
