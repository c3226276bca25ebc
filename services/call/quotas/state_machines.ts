/**
 * Recognizes what the replicas of a state machine append (docs/reference/state-machine-logs.md). A command that has been accepted
 * must get its result, and only a snapshot lets the logs shrink, so these have a margin. Only new commands stop at the limit.
 */
import { plainName } from "../../machines/log/command.ts";
import type { Reader } from "../../memory/bytes.ts";
import { skipType } from "../../memory/content.ts";
import type { Replicas } from "../../replica/replicas.ts";
import { catalogOf } from "./account.ts";
import type { Demand } from "./verdict.ts";

const roles = ["commands", "results", "snapshots", "notices"];
/** Notes and exchanged values have this field, and no command has it before its own text. */
const ofExchange = /^\{(?!"id"|"command").*"kind":"(value|ask)"|^\{"note":/;

/** The reader is at the first record of an append, and is consumed. */
export function purposeInStateMachine(replicas: Replicas, log: string, reader: Reader): Demand["purpose"] {
  const name = plainName(log);
  const partition = name.slice(0, name.lastIndexOf("/") + 1);
  const role = name.slice(partition.length);
  if (!roles.includes(role) || !roles.every((one) => catalogOf(replicas)?.home(partition + one))) {
    return undefined;
  }
  if (role !== "commands") return role === "snapshots" ? "snapshot" : "result";
  const length = reader.u32();
  skipType(reader);
  return ofExchange.test(reader.binary(Math.min(length, 256))) ? "result" : undefined;
}
