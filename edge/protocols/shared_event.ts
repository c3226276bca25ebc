/** An event that many watches send, over HTTP or etcd's protocols. It is encoded once for each format. */
export class SharedEvent {
  readonly #encodings: Partial<Record<string, Uint8Array>> = {};

  /** All callers get the same bytes, and must neither change nor transfer them. */
  encoded(format: string, encode: (event: SharedEvent) => Uint8Array): Uint8Array {
    return this.#encodings[format] ??= encode(this);
  }
}
