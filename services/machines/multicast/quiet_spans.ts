/**
 * The spans between evicted messages. A listener has missed nothing if one of them reaches from its position to where the
 * journal begins. Like the retained messages, they are not replicated state.
 */
import { comparePositions, type Position } from "../../../core/position.ts";

/** No message has a position between these two. */
export type Span = readonly [after: Position, before: Position];

/** Twice as many are collected before some are dropped. */
export const spansKept = 256;

export class QuietSpans {
  /** In no order. */
  all: Span[] = [];

  add(span: Span): void {
    if (this.all.push(span) < 2 * spansKept) return;
    // The journal is likeliest to begin in a span that is long or recent.
    const weight = ([after, before]: Span): number =>
      (before.major - after.major) / (span[1].major - after.major + 1);
    this.all = this.all.sort((a, b) => weight(b) - weight(a)).slice(0, spansKept);
  }

  /** For a message that was parked while later ones were evicted. */
  remove(position: Position): void {
    this.all = this.all.filter((span) => !encloses(span, position, position));
  }

  has(after: Position, upTo: Position): boolean {
    return this.all.some((span) => encloses(span, after, upTo));
  }
}

function encloses(span: Span, after: Position, upTo: Position): boolean {
  return comparePositions(span[0], after) <= 0 && comparePositions(upTo, span[1]) < 0;
}
