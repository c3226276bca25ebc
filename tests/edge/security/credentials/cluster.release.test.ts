/** Credentials in clusters of processes: propagation, forwarding, a lost quorum, and the commands. */
import { expect, test } from "bun:test";
import { appendFile, readFile, writeFile } from "node:fs/promises";
import { runtime } from "#runtime";
import { tokenEntry } from "../../../../edge/config/tokens.ts";
import { newToken } from "../../../../edge/security/credentials/secret.ts";
import { open } from "../../../../mod.ts";
import { failure } from "../../../harness/failure.ts";
import { freePorts } from "../../../harness/ports.ts";
import { Running, runProgram } from "../../../harness/program.ts";
import { RealCluster, type RealNode } from "../../../harness/real_cluster.ts";
import { until } from "../../../harness/until.ts";
import { grants, lastItem, root, sender, statusOf, tokenFor } from "./callers.ts";

const unknown = `ct1_${"A".repeat(43)}`;
const env = { CARILLON_LISTEN_TOKEN: root };

test("three nodes: new tokens, revocation, and what works without a quorum", async () => {
  const listed = newToken("listed", { grants: grants("keys *=read") }, runtime.entropy);
  await using cluster = await RealCluster.start({
    durability: "async",
    // n3 forwards every key, and n1 alone can serve them.
    groups: [
      '[groups.main]\nacceptors = ["n1"]\nlearners = ["n1", "n2"]\nproposers = ["n1", "n2"]\nkeys = { from = "" }',
      '[groups.other]\nacceptors = ["n1", "n2", "n3"]',
    ],
    async beforeStart(nodes) {
      for (const node of nodes) {
        node.env = env;
        await appendFile(node.config, `\n${tokenEntry(listed.credential)}\n`);
      }
    },
  });
  const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
  await using admin = await open(n1.url, { token: root });

  // A paused node cannot have heard of the token when the request is already waiting in its socket.
  n3.signal("SIGSTOP");
  const token = await tokenFor(admin, "app", ["keys app/*=write"]);
  const early = statusOf(sender(n3.url, token)("GET /v1/whoami"));
  n3.signal("SIGCONT");
  // After a long pause it may not have found the quorum again, but it must never call the token unknown.
  expect([200, 503]).toContain(await early);
  await cluster.ready();
  for (let round = 0; round < 10; round++) {
    const fresh = await tokenFor(admin, `t${round}`, ["cluster observe"]);
    expect(await Promise.all([n2, n3].map(({ url }) => statusOf(sender(url, fresh)("GET /v1/cluster")))))
      .toEqual([200, 200]);
  }

  const key = { "idempotency-key": "once" };
  for (const { url } of [n3, n2, n1]) {
    expect(await statusOf(sender(url, token)("PUT /v1/kv/app/a", "x", key))).toBe(201);
  }
  expect(await statusOf(sender(n3.url, token)("GET /v1/kv/other", undefined, { "carillon-hop": "n1" }))).toBe(
    403,
  );
  expect(await statusOf(sender(n3.url, token)("GET /v1/cluster?node=n1"))).toBe(403);

  const watches = await Promise.all(
    cluster.nodes.map(({ url }) => sender(url, token)("GET /v1/watch?prefix=app/")),
  );
  expect(watches[2]!.headers.get("carillon-via")).toBe("n3");
  await admin.admin.revokeCredential("app");
  const revokedAt = performance.now();
  for (const watch of watches) expect(await lastItem(watch)).toMatchObject({ code: "unauthenticated" });
  expect(performance.now() - revokedAt).toBeLessThan(5_000);
  for (const { url } of cluster.nodes) {
    expect(await statusOf(sender(url, token)("GET /v1/kv/app/a"))).toBe(401);
  }

  // Only the forwarding node drops this token, so it has to end the forwarded requests itself.
  const forwarded = await sender(n3.url, listed.token)("GET /v1/watch");
  const poll = statusOf(sender(n3.url, listed.token)("GET /v1/kv/absent?wait=60s"));
  const ended = forwarded.text().catch(() => "");
  await writeFile(n3.config, (await readFile(n3.config, "utf8")).replace(/\[\[tokens\]\][^]*/, ""));
  await ended;
  expect(await poll).toBe(401);

  const kept = await tokenFor(admin, "kept", ["keys *=read"]);
  await using second = await open(n2.url, { token: root });
  expect((await second.admin.audit({ limit: 1 })).records).toMatchObject([{ node: "n1", target: "kept" }]);
  await Promise.all([n2.kill(), n3.kill()]);
  const statuses = (): Promise<number[]> =>
    Promise.all(
      [root, listed.token, kept, unknown, "wrong"].map((one) =>
        statusOf(sender(n1.url, one)("GET /v1/kv/app/a"))
      ),
    );
  await until("the quorum is lost", async () => (await admin.admin.recoveryStatus()).losses.length === 2);
  expect(await statuses()).toEqual([200, 200, 200, 503, 401]);
  expect(await failure(admin.admin.revokeCredential("kept"))).toMatchObject({
    code: "no-quorum",
    outcome: "none",
  });

  n1.signal("SIGTERM");
  await n1.exited();
  n1.start();
  await until(
    "n1 serves again",
    async () => await statusOf(sender(n1.url, root)("GET /v1/kv/app/a")).catch(() => 0) === 200,
  );
  expect(await statuses()).toEqual([200, 200, 200, 503, 401]);
  expect((await admin.admin.credentials({ local: true })).credentials.map(({ name }) => name)).toContain(
    "kept",
  );

  await Array.fromAsync(admin.admin.backup({ partial: true }));
  expect((await admin.admin.events()).events.filter(({ kind }) => kind === "audit")).toMatchObject([{
    action: "backup",
  }]);
  await until(
    "the groups are forced",
    () => admin.admin.forceRecovery(["n2", "n3"]).then(({ groups }) => groups.length === 2, () => false),
  );
  await until("the lost nodes are removed", () => admin.admin.finishRecovery(["n2", "n3"]).catch(() => null));
  expect(await statuses()).toEqual([200, 200, 200, 401, 401]);
  const actions = (await admin.admin.audit()).records.filter(({ outcome }) => outcome === "applied").map((
    { action },
  ) => action);
  expect([...new Set(actions)].slice(0, 4)).toEqual([
    "finishRecovery",
    "forceRecovery",
    "backup",
    "createToken",
  ]);
}, 180_000);

test(
  "tokens can be created, and can invite nodes",
  async () => {
    await using cluster = await RealCluster.start({
      durability: "async",
      beforeStart: (nodes) => Promise.resolve(nodes.forEach((node) => node.env = env)),
    });
    const [n1, , n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    await using admin = await open(n1.url, { token: root });
    const key = { "idempotency-key": "once" };
    for (const { url } of cluster.nodes) {
      expect(await statusOf(sender(url, root)("PUT /v1/kv/a", "x", key))).toBe(201);
      expect(await statusOf(sender(url, unknown)("GET /v1/kv/a"))).toBe(401);
    }
    await Array.fromAsync(admin.admin.backup());
    const token = await tokenFor(admin, "app", ["keys *=read"]);
    for (const { url } of cluster.nodes) expect(await statusOf(sender(url, token)("GET /v1/kv/a"))).toBe(200);
    await using other = await open(n3.url, { token: root });
    expect((await other.admin.audit({ local: true })).records.map(({ action }) => action)).toContain(
      "backup",
    );

    // An invitation must not make an admin credential the new node's root token.
    const ops = await tokenFor(admin, "ops", ["cluster admin"]);
    const [link, http] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const addresses = ["--link", link!, "--http", `http://${http}`];
    const { stdout } = await runProgram([
      "nodes",
      "invite",
      "n4",
      ...addresses,
      "--url",
      n1.url,
      "--token",
      ops,
    ]);
    expect(stdout).toContain('CARILLON_LISTEN_TOKEN="${CARILLON_LISTEN_TOKEN:?');
    expect(stdout).not.toContain(ops);
    const { records } = await admin.admin.audit({ limit: 1 });
    expect(records).toMatchObject([{ by: "ops", action: "inviteNode", target: "n4", outcome: "applied" }]);
    expect(records[0]!.details).toBe(`link=${link} http=http://${http}`);
  },
  120_000,
);

test("a revocation and a new log outlast a crash right after them, also without a quorum", async () => {
  await using cluster = await RealCluster.start({
    groups: [
      '[groups.main]\nacceptors = ["n1", "n3"]\nlearners = ["n1", "n3"]\nkeys = { from = "" }',
      '[groups.own]\nacceptors = ["n2"]\nlearners = ["n2"]',
    ],
    beforeStart: (nodes) => Promise.resolve(nodes.forEach((node) => node.env = env)),
  });
  const n2 = cluster.nodes[1]!;
  await using admin = await open(n2.url, { token: root });
  await until("logs can be listed", () => admin.logs().catch(() => null));
  const kept = await until(
    "a token is created",
    () => tokenFor(admin, "kept", ["logs *=read"]).catch(() => null),
  );
  const revoked = await tokenFor(admin, "revoked", ["logs *=read"]);
  await admin.admin.revokeCredential("revoked");
  await admin.log("new").create({ group: "own" });
  await admin.log("new").append("x");
  await Promise.all(cluster.nodes.map((node) => node.kill()));
  n2.start();
  const status = (token: string): Promise<number> =>
    statusOf(sender(n2.url, token)("GET /v1/logs/new/records"));
  expect(await until("n2 responds", () => status(revoked).catch(() => null))).toBe(503);
  expect([await status(kept), await status(revoked)]).toEqual([200, 503]);
}, 120_000);

test("a flood of unknown tokens is not admitted, and shares its reads of the credentials", async () => {
  await using node = await open({ token: root });
  const valid = sender(node, await tokenFor(node, "app", ["keys *=write"]));
  // Ten times the requests that a node admits at once.
  const flood = Array.from(
    { length: 20_480 },
    (_, index) => statusOf(sender(node, `ct1_${String(index).padStart(43, "0")}`)("GET /v1/kv/a")),
  );
  const fresh = tokenFor(node, "new", ["cluster observe"]).then((token) =>
    statusOf(sender(node, token)("GET /v1/cluster"))
  );
  expect(await Promise.all([statusOf(valid("PUT /v1/kv/a", "x")), fresh])).toEqual([201, 200]);
  const statuses = await Promise.all(flood);
  expect([401, 429].map((status) => statuses.filter((one) => one === status).length)).toEqual([
    1_024,
    19_456,
  ]);
});

test("the commands, with carillon dev", async () => {
  await using dev = await Running.start(["dev", "--port", "0", "--token", root]);
  const run = (line: string, token = root, input?: string): ReturnType<typeof runProgram> =>
    runProgram(line.split(" "), {
      env: { CARILLON_URL: dev.url, CARILLON_TOKEN: token },
      ...input !== undefined && { input },
    });
  const created = await run("token create board --read-only");
  expect(created).toMatchObject({ code: 0, stdout: expect.stringMatching(/^ct1_[\w-]{43}\n$/) });
  const board = created.stdout.trim();
  await run(
    "token create shop --keys shop/*=write --logs orders=append,read --valid 90d --rate 50 --streams 2",
  );
  const [listed, own, refused, mistyped, invalid, exported] = await Promise.all([
    run("token ls"),
    run("token show", board),
    run("kv put a b", board),
    run("token revoke bord"),
    run("token create x --keys a=wirte"),
    run("token export"),
  ]);
  expect(listed.stdout).toMatch(
    /\nshop\ttoken\t\S+Z\t50\t2\tkeys shop\/\*=write; logs orders=read,append\n$/,
  );
  expect(own.stdout).toStartWith("name\tboard\nkeys\t*=read\n");
  expect(refused).toMatchObject({
    code: 7,
    stderr: expect.stringMatching(/"write" on key "a"[^]*carillon token show/),
  });
  expect(mistyped).toMatchObject({ code: 3, stderr: expect.stringContaining("carillon token ls") });
  expect(invalid).toMatchObject({ code: 2, stderr: expect.stringContaining('"write"') });
  expect(exported.stdout).not.toContain(board);

  expect((await run("token revoke board")).code).toBe(0);
  expect(await statusOf(sender(dev.url, board)("GET /v1/kv"))).toBe(401);
  const imported = await run("token import -", root, `\ufeff${exported.stdout.replaceAll("\n", "\r\n")}`);
  expect(imported).toMatchObject({ code: 0, stderr: "Imported 1 credential, 1 unchanged\n" });
  expect(await statusOf(sender(dev.url, board)("GET /v1/kv"))).toBe(200);
  const [audit, wrongFile] = await Promise.all([run("audit --limit 2"), run("token import -", root, board)]);
  expect(audit.stdout).toMatch(/^\S+\tdev\troot\trevokeCredential\tboard\tapplied\t\n.*importCredentials/);
  expect([wrongFile.stderr.includes("it is not JSON"), wrongFile.stderr.includes("ct1_")]).toEqual([
    true,
    false,
  ]);
}, 120_000);
