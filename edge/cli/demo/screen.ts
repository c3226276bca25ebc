/** What the demo prints. */
import { transferText } from "../../console/api/demo.ts";
import { write } from "../../runtime/print.ts";
import { columns } from "../../runtime/system.ts";
import { count } from "../../util/units.ts";
import { align, type Output } from "../io/output.ts";
import type { Action } from "./controls.ts";
import { type DemoLayout, hasGlobal } from "./layout.ts";
import { type RegionTimes, urlOf } from "./measure.ts";

/** A progress line on the terminal, replaced in place. */
export class Progress {
  readonly #output: Output;
  #shown = "";

  constructor(output: Output) {
    this.#output = output;
  }

  async show(text: string): Promise<void> {
    if (!this.#output.human || text === this.#shown) return;
    this.#shown = text;
    // A wrapped line could not be replaced.
    const line = text.length < columns() ? text : `${text.slice(0, columns() - 2)}…`;
    await write("stdout", `\r\x1b[K${this.#output.rendered(this.#output.paint("dim", line))}`);
  }

  async clear(): Promise<void> {
    if (this.#shown !== "") await write("stdout", "\r\x1b[K");
    this.#shown = "";
  }
}

export function headline(output: Output, layout: DemoLayout, readyMs: number): string {
  const distances = [...layout.delays].map(([pair, oneWayMs]) =>
    `${pair.replace("-", "–")} ${oneWayMs * 2} ms`
  ).join(", ");
  const what = `${count(layout.nodes.length, "node")} in ${count(layout.regions.length, "region")}`;
  const apart = distances === ""
    ? ""
    : `\nround trips between them: ${distances}   (change: --delay fra-iad=20)`;
  return `${output.paint("bold", what)} on this machine, ready in ${(readyMs / 1_000).toFixed(1)} s${apart}`;
}

export async function table(output: Output, times: readonly RegionTimes[]): Promise<void> {
  const ms = (value: number | null): string =>
    value === null ? "-" : `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`;
  const isGlobal = times.some(({ globalPutMs, globalGetMs }) => (globalPutMs ?? globalGetMs) !== null);
  const rows = times.map((
    one,
  ) => [
    one.region,
    one.url ?? "no node is running",
    ms(one.ownPutMs),
    ms(one.ownGetMs),
    one.farRegion === null ? "-" : `${ms(one.farPutMs)} (${one.farRegion})`,
    ms(one.worldMs),
    ...isGlobal ? [ms(one.globalPutMs), ms(one.globalGetMs)] : [],
  ]);
  const headings = ["region", "URL", "own write", "own read", "write elsewhere", "message to all"];
  if (isGlobal) headings.push("global write", "global read");
  const [heading, ...lines] = align(headings, rows, Infinity).map((line) => `  ${line}`);
  await output.line([output.paint("dim", heading!), ...lines].join("\n"));
}

/** Commands for the user to paste into a shell, in this order. */
export function pasteable(layout: DemoLayout): string[] {
  const [home] = layout.regions as [string];
  const away = layout.regions.at(-1)!;
  const host = (region: string): string => urlOf(layout, region).replace("http://", "");
  const lines = [
    `curl -i -X PUT ${host(home)}/v1/kv/${home}/ada -d hello`,
    `curl -i ${host(away)}/v1/kv/${home}/ada`,
    `curl -i -X PUT ${host(away)}/v1/kv/${home}/ada -d bye -H 'If-None-Match: *'   # refused: it exists`,
    `curl '${host(away)}/v1/kv?prefix=${home}/'`,
    "",
    `curl -X PUT ${host(home)}/v1/logs/audit`,
    `curl -X POST ${host(away)}/v1/logs/audit/records -d 'from ${away}'`,
    `curl -N '${host(home)}/v1/logs/audit/records?from=0' -H 'Accept: text/event-stream'`,
  ];
  if (layout.regions.length < 2) return lines;
  return [
    ...lines,
    "",
    ...hasGlobal(layout)
      ? [
        `curl -X PUT ${host(home)}/v1/kv/global/price -d 42`,
        `curl -i ${host(away)}/v1/kv/global/price   # never stale, and yet local`,
        "",
      ]
      : [],
    `curl ${host(home)}/v1/txn -d '{"ops":[{"sum":"${home}/eur","by":-10},{"sum":"${away}/eur","by":10}]}'`,
    "",
    `curl -N '${host(home)}/v1/deliveries?groups=${home}'   # a listener of ${home} …`,
    `curl -N '${host(away)}/v1/deliveries?groups=${away}'   # … and one of ${away}`,
    `curl -X POST '${host(away)}/v1/multicast?groups=${away}' -d 'to ${away} only'`,
    `curl -X POST '${host(away)}/v1/multicast?groups=${home},${away}' -d 'to both'`,
  ];
}

export function sentenceOf(output: Output, action: Action): string {
  // Without a terminal there are no keys, and the change has come from the page.
  const press = (what: string): string => output.human ? `; press r to ${what}` : "";
  switch (action.kind) {
    case "killed":
      return `${
        output.paint("red", `killed ${action.node}`)
      } (kill -9 ${action.pid}); the other nodes keep running${press("start it again")}`;
    case "failed-over":
      return `${output.paint("red", `killed ${action.killed}`)}, the coordinator of ${action.region}; ${
        output.paint("green", `${action.coordinator} took over`)
      }, and writes resumed after ${action.ms} ms${press(`start ${action.killed} again`)}`;
    case "transferred":
      return transferText(action);
    case "cut":
      return `${
        output.paint("red", `cut off ${action.region}`)
      }; requests for the keys ${action.region}/… fail${press("reconnect it")}`;
    case "repaired":
      return output.paint("green", `all nodes ready again after ${action.ms} ms`);
  }
}
