/** Options for drawing plans, as plain data that can be sent to worker processes. */
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { type Aim, aims } from "./aims.ts";
import type { PlanOptions } from "./plan.ts";

export interface PlanSpec {
  readonly seconds: number | null;
  readonly long: boolean;
  readonly link: LinkDriver | null;
  /** With `each`, the seeds take turns through all aims and the general plans. */
  readonly aim: Aim | "each" | null;
}

const longSeconds = 120;
const turns = [null, ...Object.keys(aims) as Aim[]];

export function optionsOf({ seconds, long, link, aim: wanted }: PlanSpec, seed: number): PlanOptions {
  const aim = wanted === "each" ? turns[seed % turns.length] ?? null : wanted;
  return {
    ...(link === null ? {} : { link }),
    ...(aim === null ? {} : { aim: aims[aim] }),
    ...(long ? { longSeconds: seconds ?? longSeconds } : seconds === null ? {} : { seconds }),
  };
}
