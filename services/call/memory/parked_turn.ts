/** Lets a multi-group command wait until the replicas have memory to park it (docs/design/store.md#waiting-for-room). */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import type { IdempotentOptions } from "../../api.ts";
import { claimBytes } from "../../machines/parking/parked.ts";
import { blockedBytes } from "../../replica/held.ts";
import type { Context } from "../context.ts";
import { indexFull, type ParkedClaim } from "./key_space.ts";
import { waitingOf } from "./new_keys.ts";

interface Waiting {
  readonly bytes: Uint8Array;
  readonly claims?: number;
  readonly what: () => string;
  readonly options: IdempotentOptions | undefined;
}

/** What a command costs in memory, besides its bytes and claims. */
const commandBytes = 1_500;
/** How long a command first waits for a full replica, and how long at most. */
const pollMs: Millis = 10;
const pollMsMax: Millis = 250;

/** Calls `send` with what is left of the timeout. A wait that reaches the deadline throws `overloaded`, with outcome `none`. */
export async function inTurn<C extends Waiting, T>(
  context: Context,
  command: C,
  send: (command: C) => Promise<T>,
): Promise<T> {
  const { keySpace, limits, mono, after, requests } = context;
  const { bytes: { byteLength }, claims = 0, what, options } = command;
  const timeoutMs = options?.timeoutMs ?? limits.timeoutMs;
  const deadline = mono() + timeoutMs;
  const waitingBytes = commandBytes + 2 * byteLength;
  const claim = { bytes: waitingBytes + claimBytes * claims, waitingBytes, timeoutMs };
  let release = keySpace.reserveParked(claim.bytes);
  let hasWaited = release === null;
  release ??= await room(context, command, claim);
  try {
    for (let waitMs = pollMs;; waitMs = Math.min(2 * waitMs, pollMsMax)) {
      const leftMs = Math.floor(deadline - mono());
      if (hasWaited && leftMs <= 0) throw indexFull(what(), keySpace.parkedFull());
      try {
        return await send(
          hasWaited
            ? { ...command, options: { ...options, ...waitingOf(options), timeoutMs: leftMs } }
            : command,
        );
      } catch (error) {
        if (!endsSoon(context, error) || mono() + waitMs >= deadline) throw error;
      }
      // It keeps its room, so that later commands stay behind it.
      hasWaited = true;
      let cancel = (): void => {};
      await requests.ask<void>({ what, options: waitingOf(options), write: false }, (request) => {
        cancel = after(waitMs, () => requests.settle(request, undefined));
      }).finally(() => cancel());
    }
  } finally {
    release();
  }
}

/** Resolves to the function that releases the room. */
function room(
  { keySpace, requests }: Context,
  { what, options }: Waiting,
  claim: ParkedClaim,
): Promise<() => void> {
  const refusal = (): CarillonError => indexFull(what(), keySpace.parkedFull());
  let leave = null as (() => void) | null;
  return requests.ask<() => void>({ what, options, write: false, phase: "conflict" }, (request) => {
    leave = keySpace.awaitParked(
      claim,
      (release) =>
        requests.has(request) ? requests.settle(request, release) : Promise.resolve().then(release),
    );
    if (leave === null) throw refusal();
  }).catch((error: CarillonError) => {
    leave?.();
    throw error.code === "timeout" ? refusal() : error;
  });
}

/** Whether a replica has no room to park the command. Waiting is no cure while commands are blocked by an outage. */
function endsSoon({ replicas }: Context, error: unknown): boolean {
  return error instanceof CarillonError && error.facts["fullState"] === "parked" &&
    error.outcome === "none" && blockedBytes(replicas) === 0;
}
