/**
 * Lets a read of many ranges finish while their keys keep moving (docs/design/reads.md#many-ranges). The reader asks the
 * replicas to begin no hand-over for a moment. This only delays moves, so no result depends on it.
 *
 * Reading across a hand-over instead would need the copies of both groups, and a rule for each stage of a move.
 */
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { firstIndex } from "../../../core/key_ranges.ts";
import { mark } from "../../../core/mark.ts";
import { type KeyRange, overlap, within } from "../../machines/keys.ts";
import { textBinary } from "../../memory/text.ts";
import type { Context } from "../../call/context.ts";
import type { MovingTopology } from "../../call/partitions.ts";
import { peerCall } from "../../call/peers/operations.ts";

/** Covers the hand-overs that have begun, and then the read, between continents. No move waits longer. */
export const pauseMsMax: Millis = 8_000;
/** A pause that the reader has joined late may end too early for it. */
const repeatMs: Millis = 1_000;
const what = (): string => "pause the moves of these keys";

/** A node has one pause for all readers, so that its moves continue together, and cannot starve. */
interface Pause {
  readonly readers: Map<string, readonly KeyRange[]>;
  readonly endsAt: Millis;
  /** Wake the moves that wait. */
  readonly onEnd: Set<() => void>;
}

/** A node has several contexts, which share its orderer. */
const pauses = new WeakMap<Context["orderer"], Pause>();
const requestCounts = new WeakMap<Context["orderer"], number>();

/** Without ranges, the reader has finished. */
const pauseCall = peerCall(
  "move-pause",
  (context, { reader, ranges }: { reader: string; ranges: readonly KeyRange[] }) => {
    const pause = pauseOf(context);
    if (ranges.length > 0) (pause ?? beginPause(context)).readers.set(reader, ranges);
    else if (pause?.readers.delete(reader) && pause.readers.size === 0) {
      pauses.delete(context.orderer);
      for (const wake of pause.onEnd) wake();
    }
    return Promise.resolve(null);
  },
);

function pauseOf({ orderer, mono }: Context): Pause | undefined {
  const pause = pauses.get(orderer);
  return pause !== undefined && mono() < pause.endsAt ? pause : undefined;
}

function beginPause({ orderer, mono }: Context): Pause {
  const pause: Pause = { readers: new Map(), endsAt: mono() + pauseMsMax, onEnd: new Set() };
  pauses.set(orderer, pause);
  return pause;
}

/** What a move has to wait for before its hand-over; usually null. The wait also ends with the signal. */
export function pauseBefore(context: Context, move: KeyRange, signal: AbortSignal): Promise<void> | null {
  const pause = pauseOf(context);
  if (pause === undefined || signal.aborted) return null;
  if (![...pause.readers.values()].flat().some((range) => overlap(range, move))) return null;
  return new Promise((resolve) => {
    const wake = (): void => {
      cancel();
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const cancel = context.after(pause.endsAt - context.mono(), wake);
    signal.addEventListener("abort", wake);
    pause.onEnd.add(wake);
  });
}

/** Runs a read. If the topology changes meanwhile, further moves within its ranges wait for it. */
export function pausingMoves<T>(
  context: Context,
  ranges: readonly KeyRange[],
  read: () => Promise<T>,
): Promise<T> {
  if ((context.orderer.topology as MovingTopology).openMoves === undefined) return read();
  const request = new PauseRequest(context, ranges);
  request.begin();
  return read().finally(() => request.end());
}

export class PauseRequest {
  readonly #context: Context;
  readonly #ranges: readonly KeyRange[];
  readonly #isWaiting: () => boolean;
  /** The last call to each node that has been asked. The next one follows it. */
  #asked: Map<NodeId, { readonly group: GroupId; readonly told: Promise<unknown> }> | null = null;
  #askedAt: Millis = -Infinity;
  #reader = "";

  /** `isWaiting`: false while a stream's reader is busy with other things. */
  constructor(context: Context, ranges: readonly KeyRange[], isWaiting: () => boolean = () => true) {
    this.#context = context;
    this.#ranges = ranges;
    this.#isWaiting = isWaiting;
  }

  /** Asks after each change of the topology, until `end`. */
  begin(): void {
    this.#context.remaps.add(this.ask);
  }

  /** Does nothing unless a move is about to change the owners of a part of the ranges. */
  readonly ask = (): void => {
    const context = this.#context;
    const { topology, origin } = context.orderer;
    if (context.mono() < this.#askedAt + repeatMs || !this.#isWaiting()) return;
    if (!this.#ranges.some((range) => isCutByMove(topology, range))) return;
    MARK: mark?.("move: a reader asks for a pause");
    this.#askedAt = context.mono();
    if (this.#asked === null) {
      requestCounts.set(context.orderer, (requestCounts.get(context.orderer) ?? 0) + 1);
      this.#reader = `${origin} ${requestCounts.get(context.orderer)}`;
      this.#asked = new Map();
    }
    // Any replica of a source may drive its move, and the next move may have another source.
    const owners = topology.groups.filter(({ keys }) => this.#ranges.some((range) => hasSome(keys, range)));
    const replicas = new Map(
      owners.flatMap(({ id, learners }) => learners.map((node) => [node, id] as const)),
    );
    for (const [node, group] of replicas) this.#tell(node, group, this.#ranges);
  };

  end(): void {
    this.#context.remaps.delete(this.ask);
    for (const [node, { group }] of this.#asked ?? []) this.#tell(node, group, []);
    this.#asked = null;
    this.#askedAt = -Infinity;
  }

  #tell(node: NodeId, group: GroupId, ranges: readonly KeyRange[]): void {
    const asked = { reader: this.#reader, ranges };
    const call = (): Promise<unknown> =>
      this.#context.peers.call(pauseCall, [group], asked, { what, node, options: { timeoutMs: repeatMs } });
    // A failure is harmless: a pause expires, and a node that is down drives no move.
    const told = Promise.resolve(this.#asked!.get(node)?.told).then(call).catch(() => {});
    this.#asked!.set(node, { group, told });
  }
}

/** `keys` are text, and `range` is binary. */
function hasSome(keys: readonly KeyRange[], range: KeyRange): boolean {
  const next = keys[firstIndex(keys, ({ to }) => to === null || range.from < textBinary(to))];
  return next !== undefined && (range.to === null || textBinary(next.from) < range.to);
}

/** A read within one moving range waits only for that move. */
function isCutByMove({ openMoves = [] }: MovingTopology, range: KeyRange): boolean {
  return openMoves.some(({ from, to, stage, isOver }) => {
    if (isOver || stage !== "copying" && stage !== "committed") return false;
    const move = { from: textBinary(from), to: to === null ? null : textBinary(to) };
    const shared = within(move, range);
    return overlap(move, range) && (shared.from !== range.from || shared.to !== range.to);
  });
}
