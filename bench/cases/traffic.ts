/** The traffic of commands and of idle nodes, by the number of regions. */
import { measureCommit, measureCosts, type Traffic } from "../../tests/harness/virtual_regions.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable, progress } from "../report/results.ts";

const options = parseFlags(
  "traffic",
  { regions: flag.counts("numbers of regions, each at least 2", "3,10,30,100") },
  `Runs three nodes and one group per region on a virtual clock, and counts UDP packets and their bytes. Puts go to the first
region, and transactions to the first and the last. For the last column, every region sends transfers and appends for itself
and the next, on one key and one log of each. It is skipped above 30 regions.`,
);

const rows: string[][] = [];
for (const regions of options.regions) {
  progress(`${regions} regions`);
  const { put, idle, busiest, elsewhere, involved } = await measureCosts(regions);
  rows.push([
    String(regions),
    ...[put, idle, busiest].map(show),
    elsewhere.toFixed(1),
    String(involved.length),
    regions > 30 ? "" : show(await measureCommit(regions)),
  ]);
}
printTable([
  "regions",
  "a put, packets / bytes",
  "mean idle node, per s",
  "busiest idle node, per s",
  "packets per s that 100 puts/s add elsewhere",
  "regions in a transaction",
  "a two-region command, packets / bytes",
], rows);

function show({ packets, bytes }: Traffic): string {
  return `${packets.toFixed(1)} / ${Math.round(bytes)}`;
}
