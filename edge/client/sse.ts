/** Parses server-sent events from chunks that may end anywhere, even inside a character. */

export interface ServerEvent {
  /** `message` if it has no name. */
  readonly event: string;
  /** Null if it only has an id. */
  readonly data: string | null;
  /** "" if it has none. */
  readonly id: string;
}

export class EventParser {
  /** The characters of the last line, if it has not ended. */
  pending = 0;
  readonly #decoder = new TextDecoder();
  #line = "";
  #event = "";
  #data: string | null = null;
  #id = "";

  /** The events that end in this chunk. A comment is a heartbeat, and becomes null. */
  push(chunk: Uint8Array): (ServerEvent | null)[] {
    const events: (ServerEvent | null)[] = [];
    const lines = this.#decoder.decode(chunk, { stream: true }).split("\n");
    lines[0] = this.#line + lines[0];
    this.#line = lines.pop()!;
    this.pending = this.#line.length;
    for (let line of lines) {
      if (line.endsWith("\r")) line = line.slice(0, -1);
      const colon = line.indexOf(":");
      const field = colon < 0 ? line : line.slice(0, colon);
      const value = line.slice(field.length + (line[colon + 1] === " " ? 2 : 1));
      if (field === "data") this.#data = this.#data === null ? value : `${this.#data}\n${value}`;
      else if (field === "event") this.#event = value;
      else if (field === "id") this.#id = value;
      else if (colon === 0) events.push(null);
      else if (line === "") {
        const event = { event: this.#event || "message", data: this.#data, id: this.#id };
        if (event.data !== null || event.id !== "") events.push(event);
        this.#event = this.#id = "";
        this.#data = null;
      }
    }
    return events;
  }
}
