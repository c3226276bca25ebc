/** Turns the flags of the data commands into the library's options. A flag means the same in every command that has it. */
import type {
  AppendOptions,
  LogReadOptions,
  LogSettings,
  ReplacingOptions,
  Retention,
  ScanOptions,
  WriteOptions,
} from "../../../services/api.ts";
import { limitNames, limits } from "../../../services/log/amounts.ts";
import { dueAtOf } from "../../formats/due_at.ts";
import type { Call } from "../command.ts";
import { timeoutOf } from "../connect.ts";
import { parseFrom } from "./operands.ts";

export type DataOptions =
  & WriteOptions
  & ReplacingOptions
  & ScanOptions
  & AppendOptions
  & LogReadOptions
  & LogSettings;

/** Only those whose flags are given. */
export function optionsOf(call: Call): DataOptions {
  const [version, from, dueAt] = [call.text("if-version"), call.text("from"), call.text("due-at")];
  const options: { [Name in keyof DataOptions]: DataOptions[Name] | undefined } = {
    ...timeoutOf(call),
    idempotencyKey: call.text("idempotency-key"),
    consistency: call.choice("consistency", ["linearizable", "session", "local"]),
    after: call.text("after"),
    maxStalenessMs: call.duration("max-staleness"),
    at: call.text("at"),
    ifVersion: version === "none" ? null : version,
    ttlMs: call.duration("ttl"),
    keepTtl: call.on("remove-ttl") ? false : undefined,
    prefix: call.text("prefix"),
    start: call.text("start"),
    end: call.text("end"),
    limit: call.number("limit", { min: 1 }),
    reverse: call.on("reverse") || undefined,
    live: call.on("live") || undefined,
    keysOnly: call.on("keys-only") || undefined,
    group: call.text("group"),
    retention: retentionOf(call),
    generation: call.number("generation"),
    expect: call.number("expect"),
    delayMs: call.duration("delay"),
    dueAt: dueAt === undefined ? dueAt : dueAtOf(dueAt, "--due-at"),
    id: call.text("id"),
    from: from === undefined
      ? from
      : parseFrom(from) ?? call.fail(`--from must be an offset or tail-N, not "${from}"`),
    clamp: call.on("clamp") || undefined,
  };
  if (
    options.consistency === "session" && (options.after ?? options.maxStalenessMs ?? options.at) === undefined
  ) {
    call.fail(
      "each command starts a new session, so this read could be of any age; add --after or --max-staleness, or use --consistency local",
    );
  }
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}

/** Returns undefined if no limit is given. */
function retentionOf(call: Call): Retention | undefined {
  const given = limitNames.flatMap((name) => {
    const text = call.text(name);
    if (text === undefined) return [];
    const amount = limits[name].read(text);
    if (typeof amount !== "number") call.fail(`--${name} is "${text}", but ${amount.trouble}`);
    return [[limits[name].field, amount]];
  });
  return given.length === 0 ? undefined : Object.fromEntries(given);
}
