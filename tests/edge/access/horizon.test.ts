/** A credential gets no value that was gone before it existed, and its own reads and watches still work. */
import { afterAll, expect, test } from "bun:test";
import { WatchDeduplicator } from "../../../edge/client/watch_dedup.ts";
import { mirror } from "../../../mirror.ts";
import { type Change, type Entry, type Kv, open } from "../../../mod.ts";
import { failure } from "../../harness/failure.ts";
import { claims, newSigner, nowSeconds } from "../../harness/provider.ts";
import { elapse } from "../../harness/until.ts";
import { bytes, Client, eventsOf, openWithEtcd, span } from "../protocols/facades/etcd/kit.ts";
import { grants, root, sender, tokenFor } from "../security/credentials/callers.ts";

const node = await open({ http: { host: "127.0.0.1", port: 0 }, token: root });
const signer = await newSigner("one");
await node.admin.createIssuer("web", { ...claims, keys: [signer.jwk], grants: grants("keys *=write") });
const opened: AsyncDisposable[] = [node];
afterAll(async () => {
  for (const one of opened.reverse()) await one[Symbol.asyncDispose]();
});

const later = (): Promise<void> => elapse(5, "horizons count whole milliseconds");

/** Its `iat` is not before the call. */
const signNow = (payload = {}): Promise<string> => signer.sign({ iat: nowSeconds() + 1, ...payload });

async function kvOf(token: string | (() => string), carillon = node): Promise<Kv> {
  const client = await open(carillon.url!, { token });
  opened.push(client);
  return client.kv;
}

/** Returns a position at which the prefix had two values that are gone. */
async function withSecrets(prefix: string, { kv } = node): Promise<string> {
  await kv.put(`${prefix}kept`, "kept");
  await kv.put(`${prefix}replaced`, "secret");
  await kv.put(`${prefix}deleted`, "secret");
  const { position } = await kv.read(`${prefix}kept`);
  await kv.put(`${prefix}replaced`, "public");
  await kv.delete(`${prefix}deleted`);
  await later();
  return position;
}

async function untilCaughtUp(changes: AsyncIterable<Change>): Promise<string[]> {
  const seen: string[] = [];
  for await (const change of changes) {
    if (change.kind === "caught-up") break;
    const what = change.kind === "put" ? `${change.entry.key}=${change.entry.text()}` : `-${change.key}`;
    seen.push(`${what}${change.skipped ? " skipped" : ""}${change.more ? " more" : ""}`);
  }
  return seen;
}

for (const kind of ["token", "jwt"]) {
  test(`every way to the past refuses a later ${kind}`, async () => {
    const prefix = `${kind}/`;
    const { position: before } = await node.kv.read(prefix);
    const began = new Date().toISOString();
    await later();
    const at = await withSecrets(prefix);
    const token = kind === "jwt" ? await signNow() : await tokenFor(node, "later", ["keys *=write"]);
    const kv = await kvOf(token);
    const { cursor } = await node.kv.scan({ prefix, at, limit: 2 });
    const calls = [
      () => kv.get(`${prefix}replaced`, { at }),
      () => kv.read(`${prefix}deleted`, { at }),
      () => kv.getMany([`${prefix}kept`, `${prefix}deleted`], { at }),
      () => kv.scan({ prefix, at }),
      () => kv.scan({ prefix, at, reverse: true, limit: 1 }),
      () => kv.scan({ prefix, at, cursor: cursor! }),
      () => Array.fromAsync(kv.list({ prefix, at, keysOnly: true })),
      () => kv.scan({ prefix, cursor: cursor! }),
      // Its first page is harmless.
      () => Array.fromAsync(kv.list({ prefix, start: `${prefix}kept`, at, limit: 1 })),
      () => kv.count({ prefix, at }),
      () => kv.revert({ prefix }, at, { dryRun: true }),
      () => kv.revert({ key: `${prefix}deleted` }, at),
      () => kv.revert({ prefix }, "0s ago", { cursor: `${at}${at}AQ`, paged: true }),
      () => untilCaughtUp(kv.watch({ prefix }, { after: began })),
    ];
    for (const call of calls) {
      const { code, facts, message } = await failure(call());
      expect([String(call), code, facts["right"]]).toEqual([String(call), "compacted", "history"]);
      expect(message).toContain('the right "history"');
    }
    expect((await kv.get(`${prefix}kept`, { at }))?.text()).toBe("kept");
    expect(await untilCaughtUp(kv.watch({ prefix }, { after: before }))).toEqual([
      `${prefix}kept=kept`,
      `${prefix}replaced=public skipped more`,
      `-${prefix}deleted skipped`,
    ]);
    const waited = await sender(node, token)(`GET /v1/watch?prefix=${prefix}&after=${before}&limit=3`);
    expect(await waited.text()).not.toContain("secret");
  });
}

test("the right history reaches further, on its keys only", async () => {
  const [at, other] = [await withSecrets("right/"), await withSecrets("other/")];
  const kv = await kvOf(await tokenFor(node, "historian", ["keys *=write", "keys right/*=history"]));
  expect((await kv.get("right/deleted", { at }))?.text()).toBe("secret");
  expect((await failure(kv.get("other/deleted", { at: other }))).code).toBe("compacted");
  expect(await kv.revert({ prefix: "right/" }, at)).toMatchObject({ restored: 1, recreated: 1 });
});

test("a token keeps the history since its creation when its grants change, but not when it is imported anew", async () => {
  const kv = await kvOf(await tokenFor(node, "early", ["keys early/*=read"]));
  const at = await withSecrets("early/");
  const stored = (await node.admin.credentials()).credentials.find(({ name }) => name === "early")!;
  await node.admin.importCredentials([{ ...stored, grants: grants("keys *=read") }], { existing: "replace" });
  expect((await kv.get("early/deleted", { at }))?.text()).toBe("secret");
  await node.admin.revokeCredential("early");
  await node.admin.importCredentials([stored]);
  expect((await failure(kv.get("early/deleted", { at }))).code).toBe("compacted");
});

test("a new JWT reads and reverts at its own position, also if the issuer's clock is ahead", async () => {
  for (const aheadSeconds of [0, 20]) {
    await node.kv.put("own/a", "1");
    await later();
    const kv = await kvOf(await signer.sign({ iat: nowSeconds() + aheadSeconds }));
    const { position: at } = await kv.read("own/a");
    await later();
    await node.kv.put("own/a", "2");
    expect((await kv.scan({ prefix: "own/", at })).entries.map((entry) => entry.text())).toEqual(["1"]);
    expect(await untilCaughtUp(kv.watch({ prefix: "own/" }, { after: at }))).toEqual(["own/a=2"]);
    expect(await kv.revert({ prefix: "own/" }, at)).toMatchObject({ restored: 1 });
  }
});

test("a listing continues with a renewed JWT, but not with another subject's", async () => {
  for (const key of ["a", "b"]) await node.kv.put(`pages/${key}`, "old");
  let token = await signer.sign();
  const kv = await kvOf(() => token);
  const { cursor } = await kv.scan({ prefix: "pages/", limit: 1 });
  await node.kv.put("pages/b", "new");
  await later();
  const next = { prefix: "pages/", cursor: cursor! };
  token = await signNow({ sub: "eve" });
  expect((await failure(kv.scan(next))).code).toBe("compacted");
  token = await signNow();
  expect((await kv.scan(next)).entries.map((entry) => entry.text())).toEqual(["old"]);
});

test("a token that is created again under its name does not continue the listing of the first", async () => {
  for (const key of ["a", "b"]) await node.kv.put(`again/${key}`, "secret");
  const first = await kvOf(await tokenFor(node, "again", ["keys again/*=read"]));
  const { cursor } = await first.scan({ prefix: "again/", limit: 1 });
  await node.admin.revokeCredential("again");
  await node.kv.delete("again/b");
  const second = await kvOf(await tokenFor(node, "again", ["keys again/*=read"]));
  expect((await failure(second.scan({ prefix: "again/", cursor: cursor! }))).code).toBe("compacted");
});

test("a watch and a mirror end up current when their JWT is renewed", async () => {
  let token = await signer.sign({ exp: nowSeconds() + 2 });
  const first = token;
  let renewal: Promise<void> | undefined;
  const renew = async (): Promise<void> => {
    await withSecrets("renewed/");
    token = await signer.sign();
  };
  const expiresAtMs = (nowSeconds() + 2) * 1_000;
  await using client = await open(node.url!, {
    token: async () => (Date.now() >= expiresAtMs - 50 && await (renewal ??= renew()), token),
  });
  const entries = new Map<string, Entry>();
  await using copy = mirror(client, { prefix: "renewed/" }, entries);
  const seen = new Map<string, string>();
  for await (const change of client.kv.watch({ prefix: "renewed/" })) {
    if (change.kind === "put") seen.set(change.entry.key, change.entry.text());
    expect([...seen.values()]).not.toContain("secret");
    if (change.kind === "delete") break;
  }
  expect(token).not.toBe(first);
  expect([...seen.values()]).toEqual(["kept", "public"]);
  await copy.sync();
  expect(["kept", "replaced", "deleted"].map((key) => entries.get(`renewed/${key}`)?.text())).toEqual([
    "kept",
    "public",
    undefined,
  ]);
});

test("the etcd port reports revisions before the token as compacted, and serves list and watch", async () => {
  await using node = await openWithEtcd({ token: root });
  using admin = new Client(node.etcdUrl, { token: root });
  const revision = await admin.put("app/a", "secret");
  await admin.put("app/a", "public");
  await later();
  using etcd = new Client(node.etcdUrl, { token: await tokenFor(node, "app", ["keys etcd/*=write"]) });
  const past = { key: bytes("app/a"), revision };
  await expect(etcd.call("KV/Range", past)).rejects.toThrow("compacted");
  await expect(etcd.call("KV/Txn", { success: [{ request_range: past }] })).rejects.toThrow("compacted");
  const { header } = await etcd.range(span("app/"));
  await etcd.put("app/a", "next");
  const firstAfter = async (client: Client, start_revision: number) => {
    const stream = client.watch();
    stream.send({ create_request: { ...span("app/"), start_revision, prev_kv: true } });
    await stream.next();
    return await stream.next();
  };
  const refused = await firstAfter(etcd, revision + 1);
  expect([refused.canceled, refused.compact_revision]).toEqual([true, header!.revision + 1]);
  expect(eventsOf(await firstAfter(etcd, header!.revision + 1))).toEqual([expect.stringContaining("next")]);
  const token = await tokenFor(node, "historian", ["keys etcd/*=read,history"]);
  using historian = new Client(node.etcdUrl, { token });
  expect(eventsOf(await firstAfter(historian, revision))[0]).toContain("secret");
});

test("a transaction that is repeated without a withheld change loses no other", () => {
  const change = (key: string, more?: true): Change => (
    { kind: "delete", key, keyBytes: new Uint8Array(), position: "1", ...more && { more } }
  );
  const once = new WatchDeduplicator();
  expect([change("a", true), change("b", true)].map((one) => once.isNew(one))).toEqual([true, true]);
  once.begin();
  expect([change("b", true), change("c", true), change("d")].map((one) => once.isNew(one)))
    .toEqual([false, true, true]);
});
