/** What a node whose clock has jumped reports, and what its adapters make of absolute times. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { timeIn } from "../../../edge/cli/doctor/samples.ts";
import { timeFindings } from "../../../edge/cli/doctor/time.ts";
import { AtomicWrite, mutationTypes } from "../../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../../edge/protocols/facades/protobuf.ts";
import { open } from "../../../mod.ts";
import { newSigner, ownKeys } from "../../harness/provider.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { grants, root, sender, statusOf } from "../security/credentials/callers.ts";
import { packed } from "../protocols/facades/deno/kit.ts";

const hourMs = 3_600_000;

slow.test("a jump is reported, and does not change when a Deno entry expires", async () => {
  const events: string[] = [];
  await using node = await open({ onEvent: ({ kind }) => void events.push(kind) });
  const findings = async () => {
    const metrics = await (await node.fetch(new Request("http://localhost/metrics"))).text();
    return timeFindings([{ name: "n1", time: timeIn(metrics) }]);
  };
  const expireAtMs = Date.now() + hourMs;
  const { now } = runtime.clock;
  {
    using _ = spyOn(runtime.clock, "now").mockImplementation(() => {
      const { mono, wall } = now();
      return { mono, wall: wall + 24 * hourMs * 1_000 };
    });
    const value = { data: new Uint8Array(1), encoding: 3 };
    const mutations = [{ key: packed("k"), value, type: mutationTypes.set, expireAtMs }];
    const body = pb.encode(AtomicWrite, { mutations }) as BodyInit;
    await node.fetch(new Request("http://localhost/v1/deno/app/atomic_write", { method: "POST", body }));
    const { entries: [entry] } = await node.kv.scan({ prefix: "deno/" });
    expect(Math.abs(entry!.expiresAtMs! - expireAtMs)).toBeLessThan(60_000);
    expect(await findings()).toMatchObject([{ level: "wrong", text: expect.stringContaining("ahead of") }]);
    await until("the event", () => events.includes("clock-wrong"));
  }
  await until("the clock is used again", () => events.includes("clock-right"));
  expect(await findings()).toEqual([]);
});

slow.test.each([-24, 24])(
  "a revocation at a clock that is off by %d h holds, and so do earlier ones",
  async (hours) => {
    await using node = await open({ token: root, http: { host: "127.0.0.1", port: 0 } });
    await using client = await open(node.url!, { token: root });
    const signer = await newSigner();
    await node.admin.createIssuer("web", { ...ownKeys, keys: [signer.jwk] });
    const tokens = await Promise.all(["ada", "bob", "eve", "kept"].map((sub) => signer.sign({ sub })));
    await node.admin.revokeCredential("web", { subject: "ada" });
    {
      const { now } = Date;
      using _ = spyOn(Date, "now").mockImplementation(() => now() + hours * hourMs);
      await node.admin.revokeCredential("web", { subject: "bob" });
      await client.admin.revokeCredential("web", { subject: "eve" });
    }
    const statuses = tokens.map((token) => statusOf(sender(node, token)("GET /v1/whoami")));
    expect(await Promise.all(statuses)).toEqual([401, 401, 401, 200]);
  },
);

slow.test.each([-24, 24])(
  "credentials and the audit trail ignore a clock that is off by %d h",
  async (hours) => {
    await using node = await open({ token: root, http: { host: "127.0.0.1", port: 0 } });
    const signer = await newSigner();
    const issuer = { ...ownKeys, keys: [signer.jwk], validMs: hourMs };
    await node.admin.createIssuer("web", issuer);
    const create = (name: string, validMs: number) =>
      node.admin.createToken(name, { grants: grants("keys a/*=read"), validMs });
    const [expired, valid, jwt] = [
      await create("a", 1),
      await create("b", hourMs),
      await signer.sign({ sub: "ada" }),
    ];
    const { now } = Date;
    await until("the token has expired", () => now() > expired.expiresAtMs! + 10);
    using _ = spyOn(Date, "now").mockImplementation(() => now() + hours * hourMs);
    const statuses = [expired.token!, valid.token!, jwt].map((token) =>
      statusOf(sender(node, token)("GET /v1/whoami"))
    );
    expect(await Promise.all(statuses)).toEqual([401, 200, 200]);
    const times = [
      (await create("c", hourMs)).expiresAtMs! - hourMs,
      (await node.admin.createIssuer("web", issuer, { replace: true })).expiresAtMs! - hourMs,
      ...(await node.admin.audit()).records.map(({ at }) => Date.parse(at)),
    ];
    for (const ms of times) expect(Math.abs(ms - now())).toBeLessThan(hourMs / 2);
  },
);

test("doctor warns once of timestamps that are ahead, and of each unconfirmed downtime", () => {
  const texts = (seconds: number): string[] =>
    timeFindings(
      ["a", "b"].map((name) => ({ name, time: timeIn(`carillon_clock_shift_seconds ${seconds}`) })),
    )
      .map(({ text }) => text.split(" ", 2).join(" "));
  expect([texts(86_400), texts(-86_400), texts(0)]).toEqual([["timestamps are"], ["no peer", "no peer"], []]);
});
