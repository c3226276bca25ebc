/** A stream of HTTP/1.1 that counts its values by a mark at their start. It decodes nothing else, since it shares the CPU. */
import type { Endpoint } from "./client.ts";
import type { Tally } from "./etcd_watch.ts";
import { Wire } from "./wire.ts";

const mark = "~marked~";

export function markedValue(bytes: number): Buffer {
  return Buffer.from(mark.padEnd(bytes, "x"));
}

/** Resolves once the head of the response has arrived. */
export async function openMarkedStream(
  target: Endpoint,
  { path, accept }: { readonly path: string; readonly accept: string },
  tally: Tally,
): Promise<Wire> {
  const head = Promise.withResolvers<string>();
  let isInBody = false;
  /** How much of the mark the last chunk ended with. */
  let matched = 0;
  const count = (chunk: Buffer): void => {
    for (let at = 0; at < chunk.length; at++) {
      if (matched === 0 && (at = chunk.indexOf(mark.charCodeAt(0), at)) < 0) return;
      matched = chunk[at] === mark.charCodeAt(matched)
        ? matched + 1
        : Number(chunk[at] === mark.charCodeAt(0));
      if (matched < mark.length) continue;
      matched = 0;
      tally.add();
    }
  };
  const wire = await Wire.connect(target, {
    receive(bytes) {
      let at = 0;
      if (!isInBody) {
        const end = bytes.indexOf("\r\n\r\n");
        if (end < 0) return 0;
        head.resolve(bytes.toString("latin1", 0, bytes.indexOf("\r\n")));
        [isInBody, at] = [true, end + 4];
      }
      for (let end; (end = bytes.indexOf(0x0a, at)) >= 0;) {
        const next = end + 1 + parseInt(bytes.toString("latin1", at, end), 16) + 2;
        if (!(next <= bytes.length)) break;
        count(bytes.subarray(end + 1, next - 2));
        at = next;
      }
      return at;
    },
    broken() {
      head.resolve("nothing");
      tally.fail("a stream has ended");
    },
  });
  wire.write(Buffer.from(`GET ${path} HTTP/1.1\r\nhost: localhost\r\naccept: ${accept}\r\n\r\n`));
  const status = await head.promise;
  if (!status.includes(" 200")) throw new Error(`Cannot open ${path}: the node responds with ${status}`);
  return wire;
}
