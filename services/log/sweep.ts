/**
 * Frees what deleted logs have left in a group and in the catalog (docs/design/services.md#sweeping-tombstones). Every step may
 * be repeated, and several nodes may sweep at once.
 *
 * A group's note that a log has moved away is not swept, because erasure depends on it.
 */
import type { GroupId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { ready } from "../call/ready.ts";
import { stepwise } from "../call/pacing/stepwise.ts";
import { logService } from "../machines/command.ts";
import { encodeSweepCatalog, type SweepResult } from "../machines/log/catalog.ts";
import { homedOf } from "../machines/log/catalog_items.ts";
import { encodeExempt, encodeSweep, generationOf, type Homed, plainName } from "../machines/log/command.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import { orderInCatalog, readCatalog } from "./catalog_calls.ts";

const logsPerCommand = 200;
/** The groups share `tombstonesMax`, but a sweep visits all logs, and must stay rare. */
const sharesMax = 20;
/** Deleting logs is the remedy for a full node, so it must free their memory soon. */
const urgentTombstones = 100;
const what = (): string => "free the tombstones of deleted logs";

/** The tombstones that the last sweep had to leave. */
const leftOver = new WeakMap<LogMachine, number>();

export function isSweepDue(
  { replicas, orderer, limits, keySpace }: Context,
  home: GroupId,
): boolean {
  const { machine } = replicas.logs.get(home)!;
  const share = limits.tombstonesMax / Math.min(orderer.topology.groups.length, sharesMax);
  return machine.tombstones - (leftOver.get(machine) ?? 0) >=
    (keySpace.isShort ? Math.min(share, urgentTombstones) : share);
}

export async function sweepTombstones(context: Context, home: GroupId): Promise<void> {
  const { machine, replica } = context.replicas.log(home);
  await ready(context, replica, undefined, what);
  let catalog = await readCatalog(context, undefined, what);
  // A backup needs the tombstone while the source of a move may still have a copy.
  const isMoving = (): boolean =>
    !!(context.orderer.topology as Topology & { logMoves?: readonly unknown[] }).logMoves?.length;
  const isObsolete = (name: string): boolean =>
    machine.isDeleted(name) && generationOf(name) < catalog.generation(plainName(name)) &&
    !(isMoving() && machine.holding(name) !== undefined);
  const send = async (
    names: readonly string[],
    encode: (logs: readonly Homed[]) => Uint8Array,
  ): Promise<void> => {
    for (const logs = names.map((name) => ({ name, home })); logs.length > 0;) {
      const bytes = encode(logs.splice(0, logsPerCommand));
      await order(context, { service: logService, group: home, bytes, what, options: undefined });
    }
  };

  let [floor, left] = [0, 0];
  for await (const names of stepwise(context, machine.names())) {
    for (const name of names) {
      if (isObsolete(name)) floor = Math.max(floor, generationOf(name) + 1);
      else if (machine.isDeleted(name)) left++;
    }
  }
  if (floor > 0) {
    for (let from: string | null = ""; from !== null;) from = await raiseCatalogFloor(context, floor, from);
    // No log below the floor can be created from here on, so the catalog lists all that need an exemption.
    catalog = await readCatalog(context, undefined, what);
    for await (const page of stepwise(context, catalog.view().entries())) {
      const listed = page.filter(([, entry]) => entry.home === home && entry.generations < floor);
      await send(
        listed.map(([, entry]) => homedOf(entry).name).filter((name) => machine.isUnknown(name)),
        encodeExempt,
      );
    }
    for await (const names of stepwise(context, machine.names())) {
      const obsolete = names.filter((name) => generationOf(name) < floor && isObsolete(name));
      await send(obsolete, (logs) => encodeSweep(logs, floor));
      left += obsolete.filter((name) => machine.extent(name).next > 0).length;
    }
  }
  leftOver.set(machine, left);
}

/** Also sweeps one page of the catalog. Returns the name at which the next begins; null at the end. */
export async function raiseCatalogFloor(
  context: Context,
  floor: number,
  from: string,
  options?: CallOptions,
): Promise<string | null> {
  const bytes = encodeSweepCatalog(floor, from);
  return (await orderInCatalog<SweepResult>(context, { bytes, what, options })).result.next;
}
