/** Findings about diverged replicas, based on the nodes' `/metrics`. */
import { shellWord } from "../../util/escape.ts";
import type { Finding } from "./findings.ts";

/** The groups whose replicas a node reports as diverged, and those that it has repaired since it started. */
export interface States {
  readonly differing: readonly string[];
  readonly repaired: readonly string[];
  /** The copies of its directory that it has set aside. */
  readonly copies: readonly string[];
}

export function statesIn(metrics: string): States {
  const labels = (metric: string): string[] =>
    Array.from(
      metrics.matchAll(new RegExp(`^${metric}\\{\\w+="([^"]*)"\\} [1-9]`, "gm")),
      ([, label]) => label!,
    );
  return {
    differing: labels("carillon_state_differs"),
    repaired: labels("carillon_state_repairs_total"),
    copies: labels("carillon_aside_copy"),
  };
}

export function ofStates(
  reports: readonly { readonly name: string; readonly url: string; readonly states?: States }[],
): Finding[] {
  const groups = new Set(reports.flatMap(({ states }) => states?.differing ?? []));
  const differences = Array.from(groups, (group): Finding => {
    const seeing = reports.filter(({ states }) => states?.differing.includes(group));
    return {
      level: "wrong",
      what: `state ${group}`,
      text: `the replicas have diverged, as seen by ${seeing.map(({ name }) => name).join(", ")}`,
      remedy:
        "a minority repairs itself; without a majority, start the missing nodes or replace the node that you " +
        `do not trust. For details: carillon events --url ${shellWord(seeing[0]!.url)}`,
    };
  });
  const repairs = reports.flatMap(({ name, url, states }) =>
    (states?.repaired ?? []).map((group): Finding => ({
      level: "warning",
      what: `state ${group}`,
      text:
        `${name} diverged from the majority and has repaired itself; before that, it may have returned wrong data`,
      remedy: `carillon events --url ${shellWord(url)}`,
    }))
  );
  const copies = reports.filter(({ states }) => states?.copies.length).map(({ name, states }): Finding => ({
    level: "warning",
    what: `aside ${name}`,
    text: `its data directory has copies with writes that the cluster has lost: ${states!.copies.join(", ")}`,
    remedy:
      "export what you need from them, then delete them: they take space, and keep deleted and moved values",
  }));
  return [...differences, ...repairs, ...copies];
}
