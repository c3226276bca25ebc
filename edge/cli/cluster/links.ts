/** carillon links: shows a node's links to its peers. */
import type { LinkStatus } from "../../admin/api.ts";
import { bytesText, span } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function links(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const report = await carillon.admin.links(timeoutOf(call));
    if (call.output.format !== "text") await call.output.json(report);
    else await call.output.table(headings, report.links.map(row));
    return exits.fine;
  });
}

const headings = [
  "PEER",
  "DRIVER",
  "STATE",
  "RTT",
  "LOSS",
  "MTU",
  "WINDOW",
  "SENT",
  "RECEIVED",
  "AGAIN",
  "SINCE",
  "WHY",
];

function row(link: LinkStatus): (string | number | null)[] {
  return [
    link.peer,
    link.driver || null,
    stateOf(link),
    cell(link.rttMs, (ms) => `${ms.toFixed(1)} ms`),
    cell(link.lossRatio, (ratio) => `${(ratio * 100).toFixed(1)} %`),
    link.mtuBytes ?? null,
    cell(link.congestionWindowBytes, bytesText),
    cell(link.sentBytes, bytesText),
    cell(link.receivedBytes, bytesText),
    link.retransmitted ?? null,
    cell(link.connectedMs, span),
    link.reason || null,
  ];
}

/** Which values a node reports depends on its driver and its release. */
function cell(value: number | null | undefined, textOf: (value: number) => string): string | null {
  return typeof value === "number" ? textOf(value) : null;
}

function stateOf({ connected, heardMsAgo = null }: LinkStatus): string {
  if (connected) return "connected";
  return heardMsAgo === null ? "never heard" : `heard ${span(heardMsAgo)} ago`;
}
