/** The failed moves that 0.3.0 has stored have only a message. */

/** Returns the action and its cause. */
export function attemptIn(message: string): string | undefined {
  return /^Cannot (.*)\. The move was cancelled/s.exec(message)?.[1];
}
