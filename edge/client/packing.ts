/** Decides which calls for one node share a batch. */
import { defaultServiceLimits } from "../../services/limits.ts";
import type { ResultSizes } from "./batch.ts";
import type { Pending } from "./pending.ts";

/** Smaller than a node allows, so that the client and the node work on different batches at the same time. */
export const callsPerBatch = 64;
/** Batches grow with the nodes that get calls in the same tick, up to this factor. */
const growthMax = 4;
const bytesPerBatch = 256 << 10;
/** Half of what a response holds, because the sizes of results are estimates. */
const resultBytesPerBatch = 512 << 10;
/** A larger value gains little from a batch, and would delay the others. */
const itemBytesMax = 32 << 10;
/** Scans gain more, because they share the quorum rounds of all groups in their ranges. */
const pageBytesMax = 128 << 10;

export function joins(call: Pending, next: Pending | undefined, sizes: ResultSizes): boolean {
  return next !== undefined && fits(call, sizes) && fits(next, sizes) &&
    call.operation.settings.token === next.operation.settings.token;
}

export function fits({ operation, timeoutMs }: Pending, sizes: ResultSizes): boolean {
  const bytes = operation.bytes + sizes.expected(operation);
  return operation.item !== null && bytes <= (operation.verb === "scan" ? pageBytesMax : itemBytesMax) &&
    timeoutMs <= defaultServiceLimits.timeoutMsMax;
}

/** Into batches of similar size. Several nodes already work at the same time, and each batch costs them a round of consensus. */
export function* split(calls: readonly Pending[], nodes: number, sizes: ResultSizes): Generator<Pending[]> {
  const size = Math.ceil(
    calls.length / Math.ceil(calls.length / (callsPerBatch * Math.min(nodes, growthMax))),
  );
  for (let from = 0, to = 0; from < calls.length; from = to) {
    const end = Math.min(from + size, calls.length);
    for (
      let bytes = 0, results = 0;
      to < end && bytes < bytesPerBatch && results < resultBytesPerBatch;
      to++
    ) {
      bytes += calls[to]!.operation.bytes;
      results += sizes.expected(calls[to]!.operation);
    }
    yield calls.slice(from, to);
  }
}
