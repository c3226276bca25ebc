/** One request to /v1/batch. Its results are handed over as they arrive. */
import { CarillonError } from "../../core/errors.ts";
import { encodeResponse } from "../codec/cbor_response.ts";
import { SequenceParser } from "../codec/cbor_sequence.ts";
import { failureOf, foreign, neverSent, unreachable } from "../requests/failure.ts";
import type { Answer, Send } from "../requests/send.ts";
import type { Timers } from "../util/timer.ts";
import type { Source } from "./attempts.ts";
import type { Operation } from "./call.ts";
import type { Closing } from "./closing.ts";
import { Deadline } from "./deadline.ts";
import { asDocument, type Document, numberOf } from "./items.ts";
import type { Node, Nodes } from "./nodes.ts";

const resultsType = "application/cbor-seq";

/** Why calls of a batch got no result. */
export type BatchFailure =
  /** Nothing was executed, and each call should be sent as a request of its own. `isLasting`: so should later ones. */
  | { readonly kind: "refused"; readonly isLasting: boolean }
  /** `isForeign`: something other than a node has responded, or has closed the connection. */
  | {
    readonly kind: "failed";
    readonly ofRead: CarillonError;
    readonly ofWrite: CarillonError;
    readonly source: Source;
    readonly isForeign: boolean;
  };

export interface BatchRequest {
  readonly node: Node;
  readonly items: readonly Document[];
  /** For items without their own. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  readonly send: Send;
  readonly headers?: Readonly<Record<string, string>>;
  readonly onResponse: (isDraining: boolean, answer: Answer) => void;
  /** `bytes`: the size of the encoded result. */
  readonly onResult: (index: number, result: Document, bytes: number) => void;
}

/** How long a node gets no batches after one has failed, and after the route was refused. */
const failedMs = 5_000;
const refusedMs = 60_000;
const checkMs = 5_000;

/** Moving averages of the sizes of results, which bound the calls in a batch. Each verb has its own. */
export class ResultSizes {
  readonly #bytes = new Map<string, number>();

  expected(operation: Operation<unknown>): number {
    const { verb, writes } = operation;
    return verb === undefined && writes ? 0 : this.#bytes.get(verb ?? "get") ?? 0;
  }

  add(operation: Operation<unknown>, bytes: number): void {
    const { verb, writes, item } = operation;
    if (verb === undefined && writes || item === null) return;
    const before = this.expected(operation);
    this.#bytes.set(verb ?? "get", before + (bytes - before) / 16);
  }
}

export function stopBatches(clock: Timers, node: Node, isLasting: boolean): void {
  node.hasBatches = false;
  node.recheckAt = clock.mono() + (isLasting ? refusedMs : failedMs);
}

/**
 * Sends an empty batch, and records whether it has worked. A proxy may respond to an unknown path in any way, and a node
 * may hang, and either would leave the outcome of writes unknown. Resolves to the failure if there was no connection,
 * which says nothing about the route.
 */
export async function checkBatches(
  nodes: Nodes,
  node: Node,
  send: Send,
  closing: Closing,
): Promise<BatchFailure | null> {
  const { clock } = nodes.platform;
  const deadline = new Deadline(clock, undefined, closing, checkMs);
  let isStopping = false;
  const failure = await sendBatch({
    node,
    items: [],
    timeoutMs: checkMs,
    signal: deadline.signal,
    send,
    onResponse: (isDraining) => isStopping = isDraining,
    onResult: () => {},
  });
  deadline.clear();
  if (failure?.kind === "failed" && failure.source === "connection" && !failure.isForeign) return failure;
  if (failure !== null || isStopping) {
    stopBatches(clock, node, failure?.kind === "refused" && failure.isLasting);
  } else {
    node.hasBatches = true;
    nodes.responded(node);
  }
  return null;
}

/** Resolves when the response has ended, to the failure of the calls that have no result by then. Null if all have one. */
export async function sendBatch(request: BatchRequest): Promise<BatchFailure | null> {
  const { node: { url }, items, timeoutMs, signal, send, onResponse, onResult } = request;
  try {
    const answer = await send(`${url}/v1/batch`, {
      method: "POST",
      headers: {
        "content-type": "application/cbor",
        accept: resultsType,
        "carillon-timeout": `${timeoutMs}ms`,
        ...request.headers,
      },
      body: encodeResponse({ calls: items }),
      signal,
    });
    onResponse(answer.header("carillon-draining") !== null, answer);
    if (answer.status !== 200 || answer.header("content-type") !== resultsType) {
      return refusalOf(url, answer, await answer.bytes());
    }
    if (await readResults(answer, onResult) === items.length) return null;
    throw new Error("its response ended before the result");
  } catch (error) {
    return failureBy(url, error);
  }
}

export function failureBy(url: string, error: unknown): BatchFailure {
  if (error instanceof CarillonError) {
    return { kind: "failed", ofRead: error, ofWrite: error, source: "node", isForeign: false };
  }
  const ofWrite = unreachable(url, error, !neverSent(error));
  return {
    kind: "failed",
    ofRead: unreachable(url, error, false),
    ofWrite,
    source: "connection",
    isForeign: !neverSent(error),
  };
}

function refusalOf(url: string, answer: Answer, body: Uint8Array): BatchFailure {
  const { status } = answer;
  // A proxy may allow only some paths.
  if (status >= 400 && status < 500 && status !== 429 && status !== 408) {
    return { kind: "refused", isLasting: status !== 401 };
  }
  const errorOf = (write: boolean): CarillonError =>
    status < 300 ? foreign(url, write) : failureOf(answer, body, write);
  const ofRead = errorOf(false);
  return {
    kind: "failed",
    ofRead,
    ofWrite: errorOf(true),
    source: "node",
    isForeign: ofRead.code === "internal",
  };
}

/** Returns the number of results. */
async function readResults(answer: Answer, onResult: BatchRequest["onResult"]): Promise<number> {
  const seen = new Set<number>();
  const parser = new SequenceParser();
  for await (const chunk of answer.chunks()) {
    try {
      parser.push(chunk, (item, bytes) => {
        const result = asDocument(item);
        const index = numberOf(result, "index");
        seen.add(index);
        onResult(index, result, bytes);
      });
    } catch (cause) {
      // Not a CarillonError, whose outcome would be taken for that of the calls.
      throw new Error(`its response is malformed (${(cause as Error).message})`);
    }
  }
  return seen.size;
}
