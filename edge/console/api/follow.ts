/** Follows several streams with few connections. */
import { sleep } from "../../../services/call/activities.ts";
import { later } from "../../util/timer.ts";
import { type Reading, readLines } from "./lines.ts";
import { asProblem, type Problem } from "./request.ts";

export interface Source<Line> {
  /** By default, the node that served the page. */
  readonly node?: string;
  /** Returns the path that resumes the stream. */
  readonly path: () => string;
  readonly onLines: (lines: Line[]) => void;
  /** Called when the stream fails, and with null when it is read again. */
  readonly onProblem: (problem: Problem | null) => void;
  /** Whether a line means that the stream has caught up, so that the next source can be read. */
  readonly isLast?: (line: Line) => boolean;
}

/**
 * Concurrent streams per page. Over HTTP/1.1 a browser opens six connections per origin, shared by all its
 * windows, and each page needs some for its other requests.
 */
export const streamsMax = 2;

const retryMs = 1_000;
/** The time slice of a source while others wait, and its response timeout. */
const sliceMs = 500;
const responseMs = 3_000;
/** Minimum interval between two time slices of one source. */
const roundMs = 300;

/** Opens at most `streams` connections. If there are more sources, they are read round-robin. */
export function follow<Line>(sources: readonly Source<Line>[], streams: number, signal: AbortSignal): void {
  if (sources.length <= streams) {
    for (const source of sources) void readContinuously(source, signal);
    return;
  }
  const waiting = [...sources];
  const pauseMs = roundMs * streams / sources.length;
  for (let stream = 0; stream < streams; stream++) void readRoundRobin(waiting, pauseMs, signal);
}

async function readContinuously<Line>(source: Source<Line>, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    await read(source, { signal });
    await pause(retryMs, signal);
  }
}

/** The connections share `waiting`. There are fewer connections than sources, so it is never empty. */
async function readRoundRobin<Line>(
  waiting: Source<Line>[],
  pauseMs: number,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    const source = waiting.shift()!;
    await readTimeSlice(source, signal);
    waiting.push(source);
    await pause(pauseMs, signal);
  }
}

async function readTimeSlice<Line>(source: Source<Line>, signal: AbortSignal): Promise<void> {
  const turn = new AbortController();
  const end = (): void => turn.abort();
  let timer: ReturnType<typeof setTimeout> | undefined;
  const begin = (): void => void (timer ??= setTimeout(end, sliceMs));
  const onLines = (lines: Line[]): void => {
    begin();
    source.onLines(lines);
    if (source.isLast !== undefined && lines.some(source.isLast)) end();
  };
  await read({ ...source, onLines }, {
    signal: AbortSignal.any([signal, turn.signal]),
    silenceMs: responseMs,
    // A stream that gathers far groups may need longer than a slice for its first line.
    ...source.isLast === undefined && { onBegin: begin },
  });
  clearTimeout(timer);
}

async function read<Line>(
  { node, path, onLines, onProblem }: Source<Line>,
  reading: Reading & { readonly signal: AbortSignal },
): Promise<void> {
  const { signal } = reading;
  try {
    await readLines<Line>(path(), (lines) => {
      if (signal.aborted) return;
      onProblem(null);
      onLines(lines);
    }, { node, ...reading });
  } catch (error) {
    if (!signal.aborted) onProblem(asProblem(error));
  }
}

export function pause(ms: number, signal: AbortSignal): Promise<void> {
  return sleep(later, ms, signal);
}
