/** Which jobs of a log are shown, and the address of that view. */
import { addressOf } from "../parts/route.ts";

/** An empty or absent field selects everything. */
export interface Selection {
  readonly log: string;
  readonly consumer?: string;
  readonly state?: string;
  /** A key or an id. */
  readonly find?: string;
  readonly cursor?: string;
}

export function selectionIn(of: URLSearchParams): Required<Selection> {
  const get = (name: string): string => of.get(name) ?? "";
  return {
    log: get("log"),
    consumer: get("consumer"),
    state: get("state"),
    find: get("find"),
    cursor: get("cursor"),
  };
}

export function jobsAddress({ log, ...filters }: Selection): string {
  return addressOf("logs", { log, show: "jobs", ...withoutEmpty(filters) });
}

export function withoutEmpty(fields: Readonly<Record<string, string>>): Record<string, string> {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== ""));
}
