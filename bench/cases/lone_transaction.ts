/** The packets of a transaction for two regions that has nothing to share them with. */
import { farMs } from "../../tests/harness/virtual_regions.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable } from "../report/results.ts";
import { count, decimal, spread } from "../report/table.ts";
import { aftermathMs, type Lone, measureLone } from "../scenarios/lone_transaction.ts";

const options = parseFlags(
  "lone-transaction",
  { trials: flag.count("trials, each at another phase of the heartbeats", 9) },
  `Runs two regions of three nodes on a virtual clock, ${farMs} ms apart, and sends one transaction to a coordinator. Counts the UDP
packets of all nodes, minus the heartbeats and probes that they send without it. The last column extends to ${aftermathMs} ms after the
response, so it includes a decision that has found no later entry to go with.`,
);

const trials: Lone[] = [];
for (let trial = 0; trial < options.trials; trial++) trials.push(await measureLone(1_000 + 61 * trial));
printTable(["response, ms", "packets until the response", "packets in all"], [[
  spread(trials.map(({ responseMs }) => responseMs), decimal),
  spread(trials.map(({ untilResponse }) => untilResponse), count),
  spread(trials.map(({ inAll }) => inAll), count),
]]);
