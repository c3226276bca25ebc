/** The command that reports what prefixes store. */
import type { Command } from "../command.ts";

export const usageCommands: readonly Command[] = [
  {
    words: ["usage"],
    summary: "show the keys, bytes and logs of a prefix, or the largest tenants",
    operands: [{
      name: "PREFIX",
      help: "a prefix, or a pattern in which * is one segment (default: */)",
      optional: true,
    }],
    flags: [
      {
        name: "by",
        value: "WHAT",
        help: "sort a pattern's matches by bytes (default), keys, key-memory or logs",
      },
      { name: "limit", value: "N", help: "number of a pattern's matches to list (default: 20)" },
      {
        name: "local",
        help: "read the nearest replicas, which needs no quorum and may be stale; a pattern always does",
      },
    ],
    client: true,
    examples: ["usage tenant/42/", "usage 'tenant/*/' --by keys --limit 5"],
    notes: [
      "It needs the right to read the keys. A prefix gets a row for each region, because a quota applies in each.",
    ],
    run: async (call) => (await import("../data/inventory.ts")).usage(call),
  },
];
