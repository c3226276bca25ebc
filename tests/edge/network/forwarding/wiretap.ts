/** Records what simulated nodes send to each other. */
import type { Runtime } from "../../../../edge/runtime.ts";

type Wire = "link tcp" | "link udp" | "http";

export class Wiretap {
  readonly #flows: { readonly wire: Wire; readonly pieces: Buffer[] }[] = [];

  /** For `ClusterOptions.runtime`. */
  readonly attach = (runtime: Runtime): Runtime => ({
    ...runtime,
    openDatagrams: (address, events) => {
      const record = this.#flow("link udp");
      return runtime.openDatagrams(address, {
        ...events,
        onDatagram: (datagram) => {
          record(datagram.bytes);
          events.onDatagram(datagram);
        },
      });
    },
    openStream: (url, headers, events) => {
      const [sent, received] = [this.#flow("link tcp"), this.#flow("link tcp")];
      sent(url + JSON.stringify(headers));
      const stream = runtime.openStream(url, headers, {
        ...events,
        onBytes: (bytes) => {
          received(bytes);
          events.onBytes?.(bytes);
        },
      });
      return {
        write: (bytes) => {
          sent(bytes);
          return stream.write(bytes);
        },
        close: () => stream.close(),
      };
    },
    request: (url, request) => {
      this.#flow("http")(url + JSON.stringify(request.headers));
      return runtime.request!(url, request);
    },
  });

  /** The wires that have carried anything. */
  get wires(): Wire[] {
    return [...new Set(this.#flows.filter(({ pieces }) => pieces.length > 0).map(({ wire }) => wire))].sort();
  }

  /** The bytes of each socket and direction. */
  get flows(): Buffer[] {
    return this.#flows.map(({ pieces }) => Buffer.concat(pieces));
  }

  #flow(wire: Wire): (bytes: Uint8Array | string) => void {
    const pieces: Buffer[] = [];
    this.#flows.push({ wire, pieces });
    return (bytes) => void pieces.push(Buffer.from(bytes));
  }
}
