/** The load generator: quantiles, response framing, key patching and key order. */
import { expect, test } from "bun:test";
import { follow } from "../../bench/load/mixed.ts";
import { offer } from "../../bench/load/paced.ts";
import { Histogram } from "../../bench/report/histogram.ts";
import { responseEnd, statusOf } from "../../bench/protocols/http1.ts";
import { readStatus } from "../../bench/protocols/http2.ts";
import { keyPicker } from "../../bench/load/picker.ts";
import { keyText, template } from "../../bench/protocols/request.ts";
import { eachMessage } from "../../bench/systems/nats.ts";
import { slow } from "../harness/slow.ts";

test("quantiles are within half a microsecond or 1.6 % of the true ones, also after a trip through JSON", () => {
  const a = new Histogram();
  const b = new Histogram();
  for (let micros = 1; micros <= 100_000; micros++) (micros % 2 === 0 ? a : b).record(micros);
  a.add(Histogram.from(JSON.parse(JSON.stringify(b))));
  for (const q of [0.0001, 0.5, 0.9, 0.99, 1]) {
    const exact = q * 100_000;
    expect(Math.abs(a.quantile(q) - exact)).toBeLessThanOrEqual(Math.max(0.5, exact * 0.016));
  }
  expect([a.total, a.max, a.mean]).toEqual([100_000, 100_000, 50_000.5]);
});

test("an empty histogram has zeros only", () => {
  expect([new Histogram().quantile(0.5), new Histogram().mean]).toEqual([0, 0]);
});

test.each(
  [
    ["head not complete", "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n", -1],
    ["with a length", "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", 43],
    ["with a length, body not complete", "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhe", 43],
    ["without a body", "HTTP/1.1 204 No Content\r\ndate: x\r\n\r\n", 36],
    ["chunked", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n", 62],
    ["chunked, not complete", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n", -1],
  ] as const,
)("the end of an HTTP/1.1 response: %s", (_name, response, end) => {
  expect(responseEnd(Buffer.from(response, "latin1"))).toBe(end);
});

test("the status of an HTTP/1.1 response", () => {
  expect(statusOf(Buffer.from("HTTP/1.1 503 Service Unavailable\r\n"))).toBe(503);
});

test.each(
  [
    ["indexed", [0x88], 200],
    ["indexed, 404", [0x8d], 404],
    ["after a table size update", [0x20, 0x89], 204],
    ["literal", [0x48, 3, 0x32, 0x30, 0x31], 201],
    ["literal in Huffman code, 201", [0x08, 0x82, 0x10, 0x03], 201],
    ["literal in Huffman code, 302", [0x48, 0x82, 0x64, 0x02], 302],
    ["literal in Huffman code, 503", [0x08, 0x83, 0x6c, 0x0c, 0xff], 503],
  ] as const,
)("the status of an HTTP/2 response: %s", (_name, block, status) => {
  expect(readStatus(Buffer.from(block), 0)).toBe(status);
});

test.each(
  [
    ["carillon", "h1", "put"],
    ["carillon", "h1", "get"],
    ["carillon", "h2", "put"],
    ["etcd", "h2", "put"],
    ["etcd", "h2", "get"],
    ["etcd", "h2", "appendMany"],
  ] as const,
)("a new key replaces the old one in place: %s %s %s", (dialect, transport, operation) => {
  const { head, body, setKey } = template(
    { dialect, transport, operation, valueBytes: 100 },
    "127.0.0.1:4100",
  );
  const whole = () => Buffer.concat([head, body]).toString("latin1");
  const before = whole();
  setKey(12_345);
  expect(whole()).toBe(before.replaceAll(keyText(0), keyText(12_345)));
});

test("etcd's JSON gateway gets the key in base64", () => {
  const { head, setKey } = template(
    { dialect: "etcd", transport: "h1", operation: "put", valueBytes: 3 },
    "127.0.0.1:2379",
  );
  setKey(7);
  const [start, body] = head.toString("latin1").split("\r\n\r\n");
  expect(start).toStartWith("POST /v3/kv/put HTTP/1.1\r\n");
  expect(start).toEndWith(`content-length: ${body!.length}`);
  expect(JSON.parse(body!)).toEqual({ key: btoa("key-00000000007"), value: btoa("car") });
});

test("new keys ascend and end", () => {
  const key = keyPicker({ order: "ascending", firstKey: 7, keys: 2 });
  expect([key(), key(), key()]).toEqual([7, 8, null]);
});

test("messages of NATS are found between its other lines, and one that is not complete is left", () => {
  const text = "INFO {}\r\nMSG a 1 2\r\nhi\r\nPING\r\nHMSG b 1 3 5\r\nh: yo\r\nMSG a 1 2\r\nh";
  const bytes = Buffer.from(text);
  const seen: string[] = [];
  const end = eachMessage(bytes, (line, from, to) => seen.push(to < from ? "ping" : text.slice(line, to)));
  expect(seen).toEqual(["MSG a 1 2\r\nhi", "ping", "HMSG b 1 3 5\r\nh: yo"]);
  expect(text.slice(end)).toBe("MSG a 1 2\r\nh");
});

slow.test("a stream of the soak test that fails is counted, and opened again", async () => {
  const stop = new AbortController();
  const broken = (): never => {
    throw new Error("broken");
  };
  const client = { kv: { watch: broken }, deliveries: () => [], log: () => ({ consume: () => [] }) };
  const failures: string[] = [];
  await follow(client as never, { region: "fra", others: [], keys: 1 }, stop.signal, (name, failure) => {
    if (failures.push(`${name}: ${failure}`) === 2) stop.abort();
  });
  expect(failures).toEqual(["watch: broken", "watch: broken"]);
});

slow.test("a paced put that is refused counts as the slowest, and does not end the measurement", async () => {
  const put = (key: number) => key === 0 ? Promise.reject(new Error("refused")) : Promise.resolve();
  let key = 0;
  const calls = await offer(() => put(key++), 500, 500);
  expect([calls.length, calls.filter(({ ms }) => ms === Infinity).length]).toEqual([key, 1]);
});
