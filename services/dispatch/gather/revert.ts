/**
 * `kv.revert` on any node (docs/design/store.md). It undoes the changes between two positions: `to`, and `from`, at which it
 * began. Each write checks that its key is still as it was at `from`, so a concurrent write is never lost. It makes a
 * revert of one transaction fail, and a larger one skip that key.
 *
 * The client sends one request for each transaction, so no request outlasts its timeout, and no node keeps a plan. Reading all
 * old values first would take memory that grows with the number of changes.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, latest } from "../../../core/position.ts";
import { errorFrom, reasonOf, reworded } from "../../../core/reasons.ts";
import { groupById } from "../../../core/topology.ts";
import type { CallOptions, Kv, Reverted, RevertedKey, RevertOptions, Txn, Version } from "../../api.ts";
import { isPosition } from "../../call/arguments/moment.ts";
import { refuseNeighbours } from "../../call/arguments/neighbours.ts";
import type { Context } from "../../call/context.ts";
import { parseAfter } from "../../call/arguments/parse.ts";
import { boundary } from "../../call/peers/positions.ts";
import { followingRedirects } from "../../call/peers/redirects.ts";
import { positionAt, skippedSince, timeAt, withReach } from "../../kv/as_of.ts";
import { formatCursor, parseCursor } from "../../kv/cursor.ts";
import { type GroupShare, rangeAround } from "../../kv/shares.ts";
import { type KeyRange, within } from "../../machines/keys.ts";
import { binaryBytes } from "../../memory/bytes.ts";
import { binaryText } from "../../memory/text.ts";
import {
  compareCall,
  type Difference,
  holdCall,
  nextCall,
  type Plan,
  releaseCall,
  what,
} from "../../revert/compare.ts";
import { inSteps, interrupted, parseReverted, stepKeysMax } from "../../revert/steps.ts";
import { limitsOf, partsOf } from "./linearizable.ts";
import { positionOf } from "./reads.ts";

interface Target {
  readonly keys: KeyRange;
  readonly isDry: boolean;
}

/** Where a step begins. */
interface Progress {
  readonly plan: Plan;
  readonly rest: string;
  /** No earlier step has had anything to write. */
  readonly isUntouched: boolean;
}

/** How many skipped keys a step lists rather than splitting writes that fit one transaction. */
const listedMax = 20 * stepKeysMax;

export async function revert(
  context: Context,
  kv: Pick<Kv, "list">,
  newTxn: () => Txn,
  ...[range, to, options]: Parameters<Kv["revert"]>
): Promise<Reverted> {
  const keys = parseReverted(range, context.limits);
  refuseNeighbours(what(), range, options);
  return await inSteps(options || {}, async (options) => {
    const target = { keys, isDry: Boolean(options.dryRun) };
    const progress: Progress = options.cursor === undefined
      ? {
        plan: await begin(context, target, positionAt(context, to), limitsOf(options)),
        rest: keys.from,
        isUntouched: true,
      }
      : resume(context, target, options.cursor);
    try {
      // A position is deliberate, as that of an undo is.
      if (options.cursor === undefined && !isPosition(to)) {
        await refuseTooEarly(context, kv, keys, progress.plan, options);
      }
      return await step(context, newTxn, keys, progress, options);
    } catch (error) {
      if (target.isDry) release(context, keys, progress.plan.name);
      throw interrupted(withReach(context, error), progress.plan.to, false);
    }
  });
}

/** Every group must have the history, and hold it, before anything is written. */
async function begin(context: Context, target: Target, to: Version, options: CallOptions): Promise<Plan> {
  const { keys, isDry } = target;
  const { name, guarded } = planOf(context, target, to, to);
  const calling = { what, options, avoidsLag: true };
  try {
    const from = await followingRedirects(context, what, options, async () => {
      const parts = partsOf(context, [keys]);
      const held = await Promise.allSettled(
        parts.map(({ group, ...range }) =>
          context.peers.call(holdCall, [group], { group, range, name, to, guarded }, calling)
        ),
      );
      const errors = held.flatMap((one) => one.status === "rejected" ? [one.reason as CarillonError] : []);
      if (errors.length > 0) throw errors.reduce((a, b) => oldestIn(b) > oldestIn(a) ? b : a);
      return parts.length === 0 ? parseAfter(to) : await positionOf(context, parts, options, what);
    });
    return planOf(context, target, to, boundary(context, formatPosition(latest(from, parseAfter(to)))));
  } catch (error) {
    // This may be the repeat of an interrupted revert, which needs its holds for as long as it can be completed.
    if (isDry || oldestIn(error) !== "") release(context, keys, name);
    if (oldestIn(error) === "") throw error;
    const reason = reasonOf(error);
    const text = reason?.kind === "history-ended"
      ? reason.text
      : `their history reaches back only to ${oldestIn(error)}`;
    throw withReach(
      context,
      reworded(error as CarillonError, {
        action: `${what()} that far`,
        text,
        remark: "; nothing was changed",
      }),
    );
  }
}

/** Throws `bad-request` if the range was empty at that time, as before an import, so that all its keys would be deleted. */
async function refuseTooEarly(
  context: Context,
  kv: Pick<Kv, "list">,
  keys: KeyRange,
  { name, to, from }: Plan,
  options: CallOptions,
): Promise<void> {
  const bounds = { start: binaryBytes(keys.from), ...keys.to !== null && { end: binaryBytes(keys.to) } };
  const hasKeys = async (at: Version): Promise<boolean> => {
    for await (const _ of kv.list({ ...bounds, ...limitsOf(options), at, keysOnly: true, limit: 1 })) {
      return true;
    }
    return false;
  };
  if (keys.to === `${keys.from}\0` || await hasKeys(to) || !await hasKeys(from)) return;
  release(context, keys, name);
  throw errorFrom("bad-request", {
    action: what(),
    text: "none of them existed at that time, so all would be deleted",
    remark: `; nothing was changed. Choose a later time or, to delete them, revert to the position ${to}`,
  }, { facts: { to } });
}

/** A cursor can only narrow the range, which is what has been authorized. */
function resume(context: Context, target: Target, cursor: string): Progress {
  const [, to, from, key = "", untouched] = /^([0-9a-f]{20})([0-9a-f]{20})(.*?)(~)?$/.exec(cursor) ?? [];
  if (to === undefined) {
    throw new CarillonError("bad-cursor", "Cannot continue from this cursor: it does not come from a revert");
  }
  const rest = parseCursor(key, false, context.limits.keyBytesMax + 1);
  return {
    plan: planOf(context, target, to, from!),
    rest: rest > target.keys.from ? rest : target.keys.from,
    isUntouched: untouched !== undefined,
  };
}

function planOf(context: Context, { keys, isDry }: Target, to: Version, from: Version): Plan {
  // A dry run has its own holds, so that its end does not release those of a real one.
  const name = JSON.stringify([to, keys.from, keys.to, isDry]);
  const skipped = skippedSince(parseAfter(to).major, context.times());
  return { name, to, from, skipped, attaches: true, ...!isDry && { guarded: keys } };
}

async function step(
  context: Context,
  newTxn: () => Txn,
  keys: KeyRange,
  { plan, rest: first, isUntouched }: Progress,
  options: RevertOptions,
): Promise<Reverted> {
  const { differences, rest } = await gather(context, { from: first, to: keys.to }, plan, limitsOf(options));
  const mark = isUntouched && !differences.some(isWrite) ? "~" : "";
  const onConflict = (at: number): void => {
    if (isUntouched && rest === null) throw conflict(differences[at]!.key, plan);
    differences[at] = { ...differences[at]!, action: "skipped", reason: "written" };
  };
  const position = options.dryRun ? null : await write(context, newTxn, differences, onConflict, options);
  if (rest === null) release(context, keys, plan.name);
  const count = (action: RevertedKey["action"]): number =>
    differences.filter((one) => one.action === action).length;
  const { to, from } = plan;
  const toAtMs = timeAt(context, parseAfter(to));
  return {
    to,
    ...toAtMs !== undefined && { toAtMs },
    from,
    position: position ?? from,
    restored: count("restored"),
    recreated: count("recreated"),
    deleted: count("deleted"),
    skipped: count("skipped"),
    transactions: differences.some(isWrite) ? 1 : 0,
    changes: differences.map(({ key, action, reason }) => (
      { key: binaryText(key), keyBytes: binaryBytes(key), action, ...reason && { reason } }
    )),
    cursor: rest === null ? null : to + from + formatCursor(false, rest) + mark,
  };
}

/** The differences for one transaction, and the key at which the next step continues. */
async function gather(
  context: Context,
  keys: KeyRange,
  plan: Plan,
  options: CallOptions,
): Promise<{ readonly differences: Difference[]; readonly rest: string | null }> {
  const { limits, orderer, peers } = context;
  const differences: Difference[] = [];
  let room = { keys: stepKeysMax, bytes: limits.batchBytesMax };
  /** Under the merge `rr`, a transaction has only one group. */
  let only: GroupId | undefined;
  // A client waits for the step with the same timeout, however many equal keys there are.
  let isLate = false;
  const cancel = context.after((options.timeoutMs ?? limits.timeoutMs) / 2, () => isLate = true);
  try {
    for (let from: string | null = keys.from; from !== null;) {
      const range: KeyRange = { from, to: keys.to };
      const found = await followingRedirects(context, what, options, async () => {
        const part = await nextPart(context, range, plan, options);
        if (part === null) return null;
        const { group, ...own } = part;
        const asked = {
          group,
          range: own,
          plan,
          room: (only ?? group) === group ? room : { keys: 0, bytes: 0 },
        };
        return { part, ...await peers.call(compareCall, [group], asked, { what, options, avoidsLag: true }) };
      });
      if (found === null) break;
      differences.push(...found.differences);
      if (found.differences.some(isWrite)) room = found.room;
      if (orderer.topology.order.merge !== "ts" && found.differences.some(isWrite)) only = found.part.group;
      from = found.rest ?? (found.part.to === keys.to ? null : found.part.to);
      // Once there is something to write, ending the step early costs the revert its atomicity.
      const isLong = differences.some(isWrite)
        ? differences.length >= listedMax || isLate && found.rest !== null
        : differences.length >= stepKeysMax || isLate;
      if (found.isFull || isLong) return { differences, rest: from };
    }
    return { differences, rest: null };
  } finally {
    cancel();
  }
}

/** The first range of one group in which keys may differ. Among many ranges, each group says where its next change is. */
async function nextPart(
  context: Context,
  keys: KeyRange,
  plan: Plan,
  options: CallOptions,
): Promise<GroupShare | null> {
  const shares = partsOf(context, [keys]);
  if (shares.every(({ digest }) => digest === undefined)) return shares[0] ?? null;
  const changed = await Promise.all(
    shares.map(({ group, ...range }) =>
      context.peers.call(nextCall, [group], { group, range, plan }, { what, options, avoidsLag: true })
    ),
  );
  const [from] = changed.filter((key) => key !== null).sort();
  if (from === undefined) return null;
  const [first] = partsOf(context, [{ from, to: keys.to }]);
  if (first === undefined) return null;
  const { group } = first;
  return { ...within(first, rangeAround(context, group, first.from)), group };
}

/** Calls `onConflict` for each key that has been written since `from`. Returns null if nothing is left to write. */
async function write(
  context: Context,
  newTxn: () => Txn,
  differences: Difference[],
  onConflict: (at: number) => void,
  options: RevertOptions,
): Promise<Version | null> {
  for (;;) {
    const pending = [...differences.keys()].filter((at) => isWrite(differences[at]!));
    if (pending.length === 0) return null;
    const txn = newTxn();
    for (const { key, version, content, deadline } of pending.map((at) => differences[at]!)) {
      const bytes = binaryBytes(key);
      txn.check(bytes, version);
      if (content === undefined) txn.delete(bytes);
      else {txn.put(
          bytes,
          content,
          deadline ? { ttlMs: Math.max(1, (deadline - context.now()) / 1_000) } : {},
        );}
    }
    const attaching = pending.filter((at) => differences[at]!.attachment);
    for (const { grant, version, note } of attaching.map((at) => differences[at]!.attachment!)) {
      txn.check(grant, version).put(binaryBytes(note), new Uint8Array());
    }
    const result = await txn.commit({ ...limitsOf(options), strict: options.strict === true });
    if (result.ok) return result.position;
    for (const { check, version } of result.failed) {
      const at = pending[check] ?? attaching[check - pending.length]!;
      const one = differences[at]!;
      const hasExpired = check < pending.length && version === null &&
        (one.expires ?? Infinity) <= parseAfter(result.position).major;
      // An expiry is no write that has to be kept.
      if (hasExpired) differences[at] = { ...one, version };
      else onConflict(at);
    }
  }
}

/** The holds stay, so that the revert can be repeated. */
function conflict(key: string, { to }: Plan): CarillonError {
  return errorFrom("check-failed", {
    action: what(),
    text: `${JSON.stringify(binaryText(key))} was written during the revert`,
    remark:
      "; nothing was changed. Stop its writers and repeat the revert, which then undoes their writes too",
  }, { facts: { to } });
}

/** After a fail-over, several replicas have the hold. One that this does not reach expires. */
function release(context: Context, keys: KeyRange, name: string): void {
  for (const group of new Set(partsOf(context, [keys]).map(({ group }) => group))) {
    for (const node of groupById(context.orderer.topology, group).learners) {
      context.peers.call(releaseCall, [], { group, name }, { what, node }).catch(() => {});
    }
  }
}

function isWrite({ action }: Difference): boolean {
  return action !== "skipped";
}

/** The position from which a `compacted` error says that history is retained; "" for other errors. */
function oldestIn(error: unknown): string {
  return error instanceof CarillonError && error.code === "compacted"
    ? String(error.facts["oldest"] ?? "")
    : "";
}
