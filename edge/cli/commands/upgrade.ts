/** carillon upgrade: keeps a rollback possible when nodes are restarted by hand. */
import type { Command, Flag } from "../command.ts";

export const lost: Flag = {
  name: "lost",
  value: "NODE,…",
  help: "do not wait for these nodes, which must never run the earlier release again",
};

export const upgradeCommands: readonly Command[] = [
  {
    words: ["upgrade", "hold"],
    summary: "keep the command level during the next upgrade, so that you can roll it back",
    operands: [{ name: "DIR", help: "data directory of a node, which may be running" }],
    examples: ["upgrade hold /var/lib/carillon/fra-1"],
    notes: [
      "Run it with the new executable, before you restart that node with it. The node passes the hold on to the others.",
      'For a generated deployment, use "carillon rollout up --hold".',
    ],
    run: async (call) => (await import("../cluster/upgrade.ts")).hold(call),
  },
  {
    words: ["upgrade", "finish"],
    summary: "end a held upgrade: raise the command level, which cannot be undone",
    flags: [lost],
    client: true,
    examples: ["upgrade finish"],
    run: async (call) => (await import("../cluster/upgrade.ts")).finish(call),
  },
];
