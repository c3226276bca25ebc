/**
 * No spelling of a key, range, cursor, import, transaction or lock reads or changes anything outside a caller's grants.
 * Two nodes differ only in the entries that the caller may not read, so any difference in their responses is a leak.
 */
import { afterAll, beforeAll, expect } from "bun:test";
import * as fc from "fast-check";
import { connect } from "../../../../edge/client.ts";
import { type Grant, type LocalCarillon, open } from "../../../../mod.ts";
import { slow } from "../../../harness/slow.ts";
import { root, sender } from "./callers.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

// Keys are binary strings here. `\xc3\xa9` is é, and `\xc3` alone is not UTF-8.
const stems = [
  "",
  "a",
  "a/",
  "a/b",
  "a/b/",
  "ab",
  "a0",
  "a.",
  "a.lock/",
  "b/",
  "\xc3\xa9",
  "\xc3\xa9/",
  "a%2F",
];
const tails = [
  "",
  "",
  "",
  "x",
  "/",
  "\0",
  "\xff",
  "\xc3",
  "../b/x",
  "%2e%2e/b/",
  "\\",
  "?",
  "#",
  "+",
  " ",
  "*",
];
const stored = [...new Set(stems.flatMap((stem) => ["", "x", "\0", "\xff"].map((tail) => stem + tail)))]
  .slice(1);

const bytesOf = (key: string): Buffer => Buffer.from(key, "latin1");
const textOf = (key: string): string => bytesOf(key).toString();
const base64Of = (key: string): string => bytesOf(key).toString("base64url");
const escaped = (key: string): string => bytesOf(key).toString("hex").replace(/../g, "%$&");

interface KeyGrant {
  readonly stem: string;
  readonly isPrefix: boolean;
  readonly right: "read" | "write";
}

/** The oracle: it looks at one key at a time, and knows nothing of ranges. */
function may(held: readonly KeyGrant[], right: "read" | "write", key: string): boolean {
  return held.some((grant) =>
    (grant.isPrefix ? key.startsWith(grant.stem) : key === grant.stem) &&
    (right === "read" || grant.right === right)
  );
}

type Sent = readonly [request: string, body?: string | undefined, headers?: Record<string, string>];

function requests(held: readonly KeyGrant[]): fc.Arbitrary<Sent | { readonly lock: string }> {
  const stem = fc.oneof(fc.constantFrom(...stems), {
    weight: 2,
    arbitrary: fc.constantFrom(...held.map((one) => one.stem)),
  });
  const key = fc.tuple(stem, fc.constantFrom(...tails)).map(([stem, tail]) => stem + tail);
  const inUrl = fc.tuple(
    key,
    fc.constantFrom(escaped, (key: string) => encodeURI(textOf(key)), (key: string) => escaped(escaped(key))),
  )
    .map(([key, spell]) => spell(key));
  const parameter = (name: string): fc.Arbitrary<string> =>
    fc.oneof(inUrl.map((text) => `${name}=${text}`), key.map((key) => `${name}64=${base64Of(key)}`));
  const maybe = (part: fc.Arbitrary<string>): fc.Arbitrary<string> => fc.oneof(fc.constant(""), part);
  const query = (...parts: fc.Arbitrary<string>[]): fc.Arbitrary<string> =>
    fc.tuple(...parts).map((parts) => parts.filter(Boolean).join("&"));
  const range = fc.oneof(
    parameter("prefix"),
    query(...["prefix", "start", "end"].map((name) => maybe(parameter(name)))),
  );
  const forged = fc.tuple(fc.constantFrom("cursor=@", "reverse&cursor=@"), key).map(([form, key]) =>
    form.replace("@", base64Of((form.startsWith("reverse") ? "\x02" : "\x01") + key))
  );
  const field = (name: string, rest: object = {}): fc.Arbitrary<object> =>
    fc.tuple(key, fc.boolean()).map(([key, isText]) => ({
      ...isText ? { [name]: textOf(key) } : { [`${name}64`]: base64Of(key) },
      ...rest,
    }));
  const condition = fc.constantFrom<Record<string, string>[]>(
    {},
    { "if-none-match": "*", prefer: "return=representation" },
    { "if-match": "*" },
  );
  const method = fc.constantFrom("GET", "PUT", "DELETE");
  const entry = fc.oneof(
    inUrl.map((key) => `/v1/kv/${key}`),
    key.map((key) => `/v1/kv?key64=${base64Of(key)}`),
  );
  const operation = fc.oneof(
    field("put", { text: "1" }),
    field("delete"),
    field("get"),
    field("list"),
    field("sum"),
  );
  const check = fc.oneof(field("key", { version: null }), field("key", { text: "1" }));
  return fc.oneof(
    fc.tuple(method, entry, condition).map(([method, path, headers]): Sent =>
      method === "PUT" ? [`PUT ${path}`, "1", headers] : [`${method} ${path}`]
    ),
    query(range, maybe(forged), maybe(fc.constant("limit=1"))).map((query): Sent => [`GET /v1/kv?${query}`]),
    query(range, maybe(forged)).map((
      query,
    ): Sent => [`GET /v1/kv?${query}`, undefined, { accept: "application/x-ndjson" }]),
    fc.oneof(range, parameter("key")).map((query): Sent => [`GET /v1/watch?${query}`]),
    query(range, fc.constantFrom("", "", "", "everything")).map((query): Sent => [`DELETE /v1/kv?${query}`]),
    parameter("prefix").map((query): Sent => [`POST /v1/add?${query}`, "1"]),
    parameter("key").map((query): Sent => [`POST /v1/increment?${query}`]),
    parameter("key").map((query): Sent => [`POST /v1/renew?${query}`, undefined, { "carillon-ttl": "1000" }]),
    fc.array(
      fc.oneof(
        field("key", { text: "1" }),
        key.map((other) => ({ key: textOf(held[0]!.stem), key64: base64Of(other), text: "1" })),
      ),
      {
        minLength: 1,
        maxLength: 2,
      },
    ).map((lines): Sent => [
      "POST /v1/kv",
      lines.map((line) => JSON.stringify(line)).join("\n"),
      { "content-type": "application/x-ndjson" },
    ]),
    fc.record({
      checks: fc.array(check, { maxLength: 1 }),
      ops: fc.array(operation, { minLength: 1, maxLength: 2 }),
    })
      .map((txn): Sent => ["POST /v1/txn", JSON.stringify(txn)]),
    key.map((key) => ({ lock: textOf(key) })),
  );
}

/** The text of a response without positions. A watch is read until it has caught up. */
async function observed(response: Response): Promise<string> {
  let text = "";
  for await (const chunk of response.body ?? []) {
    text += Buffer.from(chunk).toString("latin1");
    if (text.includes('"caught-up"')) break;
  }
  // Cursors and `key64` may encode the position that `add` puts into a key.
  return `${response.status} ${text.trim()}`.replace(/[0-9a-f]{20,}|[\w-]{26,}|"expiresAtMs":\d+/g, "");
}

async function perform(
  node: LocalCarillon,
  token: string,
  request: Sent | { readonly lock: string },
): Promise<string> {
  if (!("lock" in request)) return await observed(await sender(node, token)(...request));
  await using client = connect(
    "http://localhost",
    { token },
    async (url, init) => await node.fetch(new Request(url, init as RequestInit)),
  );
  return await client.kv.lock(request.lock, { waitMs: 0 }).then(
    (lock) => lock.release().then(() => "200 locked"),
    ({ code }) => code === "forbidden" ? "403" : code,
  );
}

async function entriesOf(node: LocalCarillon, matches: (key: string) => boolean): Promise<string[]> {
  const { entries } = await node.kv.scan({ limit: 1_000 });
  return entries.flatMap(({ keyBytes, version, expiresAtMs }) => {
    const key = Buffer.from(keyBytes).toString("latin1");
    return matches(key) ? [JSON.stringify([key, version, expiresAtMs])] : [];
  });
}

let nodes: readonly LocalCarillon[];
beforeAll(async () => {
  nodes = [await open({ token: root }), await open({ token: root })];
});
afterAll(() => Promise.all(nodes.map((node) => node.close())));

slow.test("responses do not depend on unreadable entries, and unwritable entries do not change", async () => {
  const [full, bare] = nodes as [LocalCarillon, LocalCarillon];
  const grant = fc.record({
    stem: fc.constantFrom(...stems.slice(1)),
    isPrefix: fc.constantFrom(true, true, false),
    right: fc.constantFrom("write", "write", "read"),
  });
  const cases = fc.array(grant, { minLength: 1, maxLength: 3 }).chain((held) =>
    fc.tuple(fc.constant(held), fc.array(requests(held), { minLength: 20, maxLength: 20 }))
  );
  const seen = { allowed: 0, refused: 0 };
  await fc.assert(
    fc.property(cases, async ([held, sent]) => {
      const grants = held.map(({ stem, isPrefix, right }): Grant =>
        isPrefix
          ? { kind: "keys", prefix: textOf(stem), rights: [right] }
          : { kind: "keys", name: textOf(stem), rights: [right] }
      );
      const tokens: string[] = [];
      for (const node of nodes) {
        await node.kv.deleteRange({ everything: true });
        const keys = stored.filter((key) => node === full || may(held, "read", key));
        await Promise.all(
          keys.map((key) => node.kv.put(bytesOf(key), may(held, "read", key) ? "1" : "secret")),
        );
        await node.admin.revokeCredential("tested");
        tokens.push((await node.admin.createToken("tested", { grants }, { insist: true })).token!);
      }
      const isProtected = (key: string): boolean => !may(held, "write", key);
      const before = await entriesOf(full, isProtected);
      for (const request of sent) {
        const [response, expected] = await Promise.all([
          perform(full, tokens[0]!, request),
          perform(bare, tokens[1]!, request),
        ]);
        expect([request, response]).toEqual([request, expected]);
        if (response.startsWith("2")) seen.allowed++;
        if (response.startsWith("403")) seen.refused++;
      }
      expect(await entriesOf(full, isProtected)).toEqual(before);
    }),
    { numRuns: Number(process.env["SPELLING_RUNS"] ?? 40) },
  );
  expect(Math.min(seen.allowed, seen.refused)).toBeGreaterThan(30);
});
