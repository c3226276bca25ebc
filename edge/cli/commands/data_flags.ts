/** Flags and operands that several data commands have. */
import type { Flag } from "../command.ts";

export const consistency: Flag = {
  name: "consistency",
  value: "linearizable|session|local",
  help: "read consistency (default: linearizable, which sees every acknowledged write)",
};
export const after: Flag = {
  name: "after",
  value: "POSITION",
  help: "with --consistency session: see at least every write up to this position",
};
export const maxStaleness: Flag = {
  name: "max-staleness",
  value: "AGE",
  help: "accept data up to this old, such as 5s, which a nearby replica can serve",
};
export const type: Flag = {
  name: "type",
  value: "TYPE",
  help: "content type of the value",
  maybeEmpty: true,
};
export const idempotencyKey: Flag = {
  name: "idempotency-key",
  value: "NAME",
  help: "identifies this write, so that it is applied only once if you repeat the command",
};
export const log = { name: "LOG", help: "name of the log" };
export const value = { name: "VALUE", help: "the value, or - to read it from standard input" };
export const lines = { name: "FILE", help: "NDJSON file (default: standard input)", optional: true };
export const group: Flag = {
  name: "group",
  value: "GROUP",
  help: "group that orders the log (default: as the key LOG if it has a /, else a nearby one)",
};
export const limits: readonly Flag[] = [
  { name: "max-age", value: "AGE", help: "delete records older than this, such as 12h or 7d" },
  { name: "max-bytes", value: "SIZE", help: "keep the newest records up to this total size, such as 10GB" },
  { name: "max-records", value: "N", help: "keep the newest N records" },
];
