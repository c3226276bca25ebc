/** The latency of requests for data, of all protocols: histograms by group, and the log of slow requests. */
import type { GroupId, Millis } from "../../core/ids.ts";
import { fairDeadlineMs } from "../../services/call/write_outcomes.ts";
import { type Phase, phases, type PhaseTimer, roundedMs } from "../../services/phases.ts";
import type { Happening } from "../health/event.ts";
import { Histogram } from "../util/histogram.ts";

export const defaultSlowRequestMs = 500;
/** The log takes this many slow requests at once, and then one for each interval. */
const slowBurst = 10;
const slowIntervalMs = 10_000;
/** Further groups share one series. */
const latencyGroupsMax = 100;

/** Stand-ins for a group id. */
const [none, several, other] = [-1, -2, -3];
const labels: Readonly<Record<number, string>> = {
  [none]: "(none)",
  [several]: "(several)",
  [other]: "(other)",
};

/**
 * W3C Trace Context. Anything else is left out, so that a client cannot write its own text into the log. Version ff and
 * ids of only zeros are invalid, and only versions after 00 may have further fields.
 */
const traceparentRule =
  /^(?!ff|00.{54})[\da-f]{2}-(?!0{32})[\da-f]{32}-(?!0{16})[\da-f]{16}-[\da-f]{2}(?=-|$)/;

export interface LatencySeries {
  readonly group: string;
  readonly kind: "read" | "write";
  readonly duration: Histogram;
  readonly phaseMs: Record<Phase, Millis>;
  slow: number;
}

/** What an adapter knows about a slow request. It must not name a key: the log may be stored in another region. */
export interface SlowRequest {
  readonly request: string;
  readonly status: string;
  readonly traceparent: string | null | undefined;
  readonly servedBy?: string | undefined;
}

export interface LatencyOptions {
  /** 0: no request is slow. */
  readonly slowMs: Millis;
  readonly groupName: (group: GroupId) => string;
  /** Whether commands are stuck, whatever their deadlines. */
  readonly isStalled?: () => boolean;
  readonly tell: (event: Happening) => void;
}

export class Latency {
  readonly #options: LatencyOptions;
  readonly #series = { read: new Map<GroupId, LatencySeries>(), write: new Map<GroupId, LatencySeries>() };
  /** By group and kind. A new group may have the name of a removed one, and continues its series. */
  readonly #named = new Map<string, LatencySeries>();
  /** When the log would have room for a whole burst again. */
  #restedAtMs: Millis = -Infinity;
  #skipped = 0;
  #failed = 0;

  constructor(options: LatencyOptions) {
    this.#options = options;
  }

  /** Without those of removed groups, whose ids have lost their names. */
  get series(): Iterable<Readonly<LatencySeries>> {
    const live = new Set<LatencySeries>();
    for (const ofKind of Object.values(this.#series)) {
      for (const [id, series] of ofKind) {
        const isShared = id < 0 || series.group === labels[other];
        if (isShared || series.group === this.#options.groupName(id)) live.add(series);
        else ofKind.delete(id);
      }
    }
    for (const [name, series] of this.#named) if (!live.has(series)) this.#named.delete(name);
    return this.#named.values();
  }

  /** Counts a request that has ended, if it was for data. Returns true if the caller has to pass it to `log`. */
  observe(timer: PhaseTimer, totalMs: Millis): boolean {
    const { kind, groups } = timer;
    if (kind === null) return false;
    const group = groups.length === 1 ? groups[0]! : groups.length === 0 ? none : several;
    const series = this.#series[kind].get(group) ?? this.#addSeries(kind, group);
    const { duration, phaseMs } = series;
    duration.observe(totalMs / 1_000);
    phaseMs.admission += timer.admission;
    phaseMs.forwarding += timer.forwarding;
    phaseMs.consensus += timer.consensus;
    phaseMs.conflict += timer.conflict;
    phaseMs.storage += timer.storage;
    const { slowMs } = this.#options;
    if (slowMs === 0 || totalMs < slowMs) return false;
    series.slow++;
    // With a fraction, a rounding error could cost a burst its last entry.
    return this.#hasRoom(Math.round(timer.startedMs + totalMs));
  }

  get failed(): number {
    return this.#failed;
  }

  /** Counts a request that has ended with a server error, if it was for data. `expiredMs`: its duration, if it has timed out. */
  observeFailure({ kind }: PhaseTimer, expiredMs: Millis | null): void {
    if (kind === null) return;
    if (expiredMs === null || expiredMs >= fairDeadlineMs || this.#options.isStalled?.()) this.#failed++;
  }

  log(timer: PhaseTimer, totalMs: Millis, { request, status, servedBy, traceparent }: SlowRequest): void {
    const trace = traceparentRule.exec(traceparent ?? "")?.[0];
    const skipped = this.#skipped;
    this.#skipped = 0;
    this.#options.tell({
      kind: "slow-request",
      request,
      status,
      ms: roundedMs(totalMs),
      phases: timer.times(),
      groups: timer.groups.map((group) => this.#options.groupName(group)).sort(),
      ...servedBy !== undefined && { servedBy },
      ...trace !== undefined && { traceparent: trace },
      skipped,
    });
  }

  #hasRoom(nowMs: Millis): boolean {
    const restedAtMs = Math.max(this.#restedAtMs, nowMs) + slowIntervalMs;
    const hasRoom = restedAtMs - nowMs <= slowBurst * slowIntervalMs;
    if (hasRoom) this.#restedAtMs = restedAtMs;
    else this.#skipped++;
    return hasRoom;
  }

  #addSeries(kind: LatencySeries["kind"], id: GroupId): LatencySeries {
    const ofKind = this.#series[kind];
    const group = labels[id] ??
      (ofKind.size < latencyGroupsMax ? this.#options.groupName(id) : labels[other]!);
    const phaseMs = Object.fromEntries(phases.map((phase) => [phase, 0])) as Record<Phase, Millis>;
    const name = `${group} ${kind}`;
    const series = this.#named.get(name) ?? { group, kind, duration: new Histogram(), phaseMs, slow: 0 };
    this.#named.set(name, series);
    ofKind.set(id, series);
    return series;
  }
}
