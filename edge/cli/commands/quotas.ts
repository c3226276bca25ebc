/** Commands for quota rules. */
import type { Command } from "../command.ts";

const pattern = { name: "PATTERN", help: 'a prefix that ends with "/"; "*" matches one segment' };
const dryRun = { name: "dry-run", help: "show the result without changing anything" };

export const quotaCommands: readonly Command[] = [
  {
    words: ["quota", "set"],
    summary: "limit each prefix that matches a pattern",
    operands: [pattern],
    flags: [
      { name: "keys", value: "N", help: "keys, including locks and counters" },
      { name: "bytes", value: "SIZE", help: "keys, values and log records, such as 100MiB" },
      { name: "key-memory", value: "SIZE", help: "memory of each replica" },
      { name: "logs", value: "N", help: "logs, including queues" },
      { name: "ranges", value: "N", help: "key ranges that may be placed in a region" },
      { name: "local-logs", help: "new logs must be in the prefix's region" },
      { name: "logs-anywhere", help: "override the --local-logs of a wider rule" },
      { name: "replace", help: "remove the limits of the pattern's earlier rule that are not given" },
      { name: "insist", help: "accept a pattern that looks like a mistake, such as tenant/{id}/" },
      dryRun,
    ],
    client: true,
    examples: [
      "quota set 'tenant/*/' --keys 10000 --bytes 100MiB --key-memory 1MiB --logs 20 --ranges 1",
      "quota set tenant/42/ --bytes 2GiB",
    ],
    notes: [
      "The limits apply in each region. Data beyond a limit stays, and can be read and deleted.",
      "A more specific pattern overrides only the limits that it sets.",
    ],
    run: async (call) => (await import("../access/quotas.ts")).set(call),
  },
  {
    words: ["quota", "ls"],
    summary: "list the quota rules",
    flags: [{ name: "local", help: "read the node's own replica, which needs no quorum and may be stale" }],
    client: true,
    examples: ["quota ls"],
    run: async (call) => (await import("../access/quotas.ts")).list(call),
  },
  {
    words: ["quota", "rm"],
    summary: "delete a quota rule",
    operands: [pattern],
    flags: [dryRun],
    client: true,
    examples: ["quota rm tenant/42/"],
    run: async (call) => (await import("../access/quotas.ts")).remove(call),
  },
];
