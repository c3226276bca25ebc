/** An HTTP/2 upload that its client abandons is not stored. Client libraries cannot send all of these frames. */
import { connect } from "node:net";
import { open } from "../../mod.ts";
import { elapse, until } from "../harness/until.ts";
import { equal, test } from "./check.ts";

const bytes = (text: string): number[] => [...new TextEncoder().encode(text)];
const frame = (
  type: number,
  flags: number,
  stream: number,
  payload: number[],
): number[] => [0, 0, payload.length, type, flags, 0, 0, 0, stream, ...payload];
const field = (
  [name, value]: [string, string],
): number[] => [0, name.length, ...bytes(name), value.length, ...bytes(value)];

export function resets(): void {
  test("resets: a part of a body is never stored", async () => {
    await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
    const put = async (key: string, headers: object, pauseMs: number, last: number[]): Promise<void> => {
      const socket = connect(Number(new URL(node.url!).port), "127.0.0.1").on("error", () => {}).resume();
      const head = {
        ":method": "PUT",
        ":scheme": "http",
        ":authority": "localhost",
        ":path": `/v1/kv/${key}`,
        ...headers,
      };
      const preface = [...bytes("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), ...frame(4, 0, 0, [])];
      socket.write(
        Uint8Array.of(
          ...preface,
          ...frame(1, 4, 1, Object.entries(head).flatMap(field)),
          ...frame(0, 0, 1, [97]),
        ),
      );
      if (pauseMs > 0) await elapse(pauseMs, "the node reads the first part");
      socket.write(Uint8Array.from(last));
      if (key === "whole") await until("the whole body is stored", () => node.kv.get(key));
      else await elapse(200, "the node would store the part");
      socket.destroy();
    };
    // Deno reports a reset later if there are many.
    const lengths = ["9", "9000", ...Array<string>(25).fill("")];
    // RST_STREAM with NO_ERROR and with CANCEL.
    await Promise.all(
      [0, 8].flatMap((code) =>
        [0, 200].flatMap((pauseMs) =>
          lengths.map((length) =>
            put(
              `${code}-${pauseMs}-${length}`,
              length ? { "content-length": length } : {},
              pauseMs,
              frame(3, 0, 1, [0, 0, 0, code]),
            )
          )
        )
      ),
    );
    await put("whole", {}, 0, frame(0, 1, 1, []));
    equal((await node.kv.scan({ prefix: "" })).entries.map(({ key }) => key), ["whole"]);
  });
}
