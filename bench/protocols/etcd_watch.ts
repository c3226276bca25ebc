/** A gRPC client for etcd's Watch and Put. It counts messages without decoding them, since it shares the CPU. */
import { type ClientHttp2Session, type ClientHttp2Stream, connect } from "node:http2";
import { Deframer, frame } from "../../edge/protocols/facades/etcd/grpc.ts";
import * as m from "../../edge/protocols/facades/etcd/messages.ts";
import { joined } from "../../edge/util/text.ts";
import type { Endpoint } from "./client.ts";

const utf8 = new TextEncoder();

/** Counts the messages of all watches. */
export class Tally {
  #count = 0;
  #awaited = 0;
  #settle: { resolve(): void; reject(error: Error): void } | null = null;

  add(): void {
    if (++this.#count === this.#awaited) this.#settle!.resolve();
  }

  fail(why: string): void {
    this.#settle?.reject(new Error(`Cannot measure: ${why}`));
  }

  /** Resolves after this many further messages. Call it before they can arrive. */
  expect(messages: number): Promise<void> {
    if (messages === 0) return Promise.resolve();
    this.#awaited = this.#count + messages;
    return new Promise((resolve, reject) => this.#settle = { resolve, reject });
  }
}

export class EtcdConnection {
  readonly #session: ClientHttp2Session;

  constructor({ host, port }: Endpoint) {
    this.#session = connect(`http://${host}:${port}`, { settings: { initialWindowSize: 4 << 20 } });
    this.#session.on("error", () => {}).on("connect", () => this.#session.setLocalWindowSize(16 << 20));
  }

  /** Opens a stream with one watch for each key, which extends to `end` if that is given. */
  watch(keys: readonly string[], prev_kv: boolean, tally: Pick<Tally, "add" | "fail">, end = ""): void {
    const range_end = utf8.encode(end);
    const deframer = new Deframer();
    this.#open("Watch/Watch").on("data", (chunk: Uint8Array) => {
      deframer.push(chunk);
      while (deframer.take(Infinity) !== null) tally.add();
    }).on("close", () => tally.fail("a Watch stream has ended")).write(
      joined(
        keys.map((key) =>
          frame(m.WatchRequest, { create_request: { key: utf8.encode(key), range_end, prev_kv } })
        ),
      ),
    );
  }

  put(key: string, value: Uint8Array): Promise<void> {
    return new Promise((resolve, reject) => {
      let isAnswered = false;
      this.#open("KV/Put").on("data", () => isAnswered = true)
        .on("close", () => isAnswered ? resolve() : reject(new Error("Cannot measure: a put has failed")))
        .end(frame(m.PutRequest, { key: utf8.encode(key), value }));
    });
  }

  close(): void {
    this.#session.destroy();
  }

  #open(method: string): ClientHttp2Stream {
    const head = { ":method": "POST", ":path": `/etcdserverpb.${method}`, te: "trailers" };
    return this.#session.request({ ...head, "content-type": "application/grpc" }).on("error", () => {});
  }
}
