/** Reads the messages of nodes before 0.4.0, which send neither parts nor kinds. */

interface Split {
  readonly action?: string;
  readonly text: string;
  readonly remark: string;
  readonly next?: string;
}

/** The parts always add up to the message. */
export function splitMessage(message: string): Split {
  const [, body = message, next] = /^(.*); try: (carillon .+)$/s.exec(message) ?? [];
  const at = body.search(/[;,.] (nothing was|the write) /i);
  const statement = at < 0 ? body : body.slice(0, at);
  const [, action, text = statement] = /^Cannot (.*?): (.*)$/s.exec(statement) ?? [];
  return {
    ...action !== undefined && { action },
    text,
    remark: body.slice(statement.length),
    ...next !== undefined && { next },
  };
}

/** Early nodes report the outcome `none` when they have no room for the response to an applied write. */
export function lacksRoomForResponse(message: string): boolean {
  return /now: the answer has \d+ bytes/.test(message);
}

/** Why history has ended before its time; undefined if it was only compacted. */
export function causeOfCompaction(message: string): string | undefined {
  return /: ((?:keys moved|values of) .*); retry/.exec(message)?.[1];
}

/** The action and cause in the stored message of a failed move. */
export function attemptOfMove(message: string): string | undefined {
  return /^Cannot (.*)\. The move was cancelled/s.exec(message)?.[1];
}
