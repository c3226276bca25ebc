/** Nodes before 0.4.0 send an error's message without its parts. */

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
