/** Reads an entry that a transaction needs before it is ordered, from this node's replica. */
import type { GroupId } from "../../core/ids.ts";
import type { CallOptions } from "../api.ts";
import { readable } from "../call/reads/blocked.ts";
import type { Context } from "../call/context.ts";
import { ready, within } from "../call/ready.ts";
import { withoutConsistency } from "../log/find.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import { keyClaim } from "../machines/parking/claims.ts";

/** The most that a content type adds to a stored value. */
const typeBytesMax = 257;

export interface Placed {
  readonly group: GroupId;
  readonly key: string;
}

/** A value far above `bytesMax` is not loaded: 1 000 steps could name 1 GiB. */
export interface Wanted extends Placed {
  readonly bytesMax: number;
}

export type Loaded = Stored | "large" | null;

/** Reads the entry as this node's replica has it now. */
export async function load(
  context: Context,
  { group, key, bytesMax }: Wanted,
  what: () => string,
  options: CallOptions | undefined,
): Promise<Loaded> {
  const { machine } = context.replicas.kv(group);
  if (bytesMax !== Infinity) {
    const [found] = machine.sizes({ from: key, to: `${key}\0` }, 1);
    if (found !== undefined && found[1] > bytesMax + typeBytesMax) return "large";
  }
  const entry = machine.read(key);
  return entry instanceof Promise ? await within(context, what, withoutConsistency(options), entry) : entry;
}

/** A linearizable read of the entry. */
export async function loadCurrent(
  context: Context,
  wanted: Wanted,
  what: () => string,
  options: CallOptions | undefined,
): Promise<Loaded> {
  const { replica } = context.replicas.kv(wanted.group);
  await ready(context, replica, options, what);
  await readable(context, replica, keyClaim(wanted.key), options, what);
  return await load(context, wanted, what, options);
}
