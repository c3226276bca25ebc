/** Commands for the partitions of state machines. */
import type { Command, Operand } from "../command.ts";

const partition: Operand = { name: "PARTITION", help: "name of the partition, such as fra/bank" };

export const machineCommands: readonly Command[] = [
  {
    words: ["machine", "ls"],
    summary: "list the partitions of state machines with their version, backlog and the cause of a stall",
    client: true,
    examples: ["machine ls"],
    notes: [
      "A partition is idle if no command waits, whether or not a replica runs. It is stalled if it completes none within two seconds.",
      "The exit code is 5 if some partitions cannot be read. The others are still listed.",
    ],
    run: async (call) => (await import("../data/machine.ts")).list(call),
  },
  {
    words: ["machine", "show"],
    summary: "show what the replicas of a partition have reported, and what lets it continue",
    operands: [partition],
    client: true,
    examples: ["machine show fra/bank"],
    run: async (call) => (await import("../data/machine.ts")).show(call),
  },
  {
    words: ["machine", "skip"],
    summary: "give up the command at which a partition has stopped; no replica will apply it",
    operands: [partition, { name: "OFFSET", help: "offset of the first command without a result" }],
    flags: [{ name: "force", help: "also skip a command of several partitions, which the others may apply" }],
    client: true,
    examples: ["machine skip fra/bank 17"],
    notes: [
      "This cannot be undone. Prefer to deploy corrected code: see docs/operating/troubleshooting.md#skip-a-command",
    ],
    run: async (call) => (await import("../data/machine.ts")).skip(call),
  },
  {
    words: ["machine", "accept"],
    summary: "let a version replay completed commands under its own rules; acknowledged effects can change",
    operands: [partition, {
      name: "VERSION",
      help: "version of the code that is to continue; 0 if it declares none",
    }],
    flags: [{ name: "force", help: "also let it depart from the exchanges of the waiting command" }],
    client: true,
    examples: ["machine accept fra/bank 2"],
    notes: [
      "This cannot be undone. Prefer to run the earlier code once: see docs/operating/troubleshooting.md#accept-a-replay",
    ],
    run: async (call) => (await import("../data/machine.ts")).accept(call),
  },
];
