/** Parses server-sent events from chunks that may end anywhere, even inside a character. */

export interface ServerEvent {
  /** `message` if it has no name. */
  readonly event: string;
  readonly data: string;
  /** The event's id; if it has none, the last one that came before; else "". */
  readonly id: string;
}

/**
 * Yields events as the HTML standard defines them, dropping one that the end of the stream truncates. An id without
 * data is not an event, but becomes the last id and is passed to `onId`. A comment is a heartbeat.
 */
export async function* eventsOf(
  chunks: AsyncIterable<Uint8Array>,
  onId: (id: string) => void = () => {},
  onHeartbeat: () => void = () => {},
): AsyncGenerator<ServerEvent> {
  let event = "";
  let data: string[] = [];
  let id = "";
  let hasId = false;
  for await (const line of linesOf(chunks)) {
    if (line === "") {
      if (data.length > 0) yield { event: event || "message", data: data.join("\n"), id };
      else if (hasId) onId(id);
      hasId = false;
      event = "";
      data = [];
      continue;
    }
    const colon = line.indexOf(":");
    if (colon === 0) {
      onHeartbeat();
      continue;
    }
    const field = colon < 0 ? line : line.slice(0, colon);
    const value = colon < 0 ? "" : line.slice(colon + (line[colon + 1] === " " ? 2 : 1));
    if (field === "data") data.push(value);
    else if (field === "event") event = value;
    else if (field === "id") [id, hasId] = [value, true];
  }
}

/** The maximum line length in characters. An endless line would otherwise exhaust memory. */
const lineBytesMax = 32 << 20;

/** The lines, without the `\n` or `\r\n` at their end. The last line may have neither. */
async function* linesOf(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  const decoder = new TextDecoder();
  let pieces: string[] = [];
  let length = 0;
  for await (const chunk of chunks) {
    const text = decoder.decode(chunk, { stream: true });
    let from = 0;
    for (let end = text.indexOf("\n"); end >= 0; end = text.indexOf("\n", from)) {
      pieces.push(text.slice(from, end));
      const line = pieces.join("");
      yield line.endsWith("\r") ? line.slice(0, -1) : line;
      pieces = [];
      length = 0;
      from = end + 1;
    }
    if (from < text.length) {
      pieces.push(text.slice(from));
      length += text.length - from;
      if (length > lineBytesMax) {
        throw new RangeError(`Cannot read this stream: a line is longer than ${lineBytesMax} characters`);
      }
    }
  }
  const rest = pieces.join("") + decoder.decode();
  if (rest !== "") yield rest;
}
