/** A pattern that probably limits nothing is accepted, with a warning. */
import { expect, test } from "bun:test";
import { open } from "../../../mod.ts";
import { parsePattern } from "../../../services/call/quotas/rules.ts";
import { meantPattern } from "../../../services/call/quotas/slips.ts";
import { runProgram } from "../../harness/program.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

test("placeholders, padding and stray slashes are slips, and unusual names are not", () => {
  const placeholders = [
    "{sub}",
    "${id}",
    "{{id}}",
    "org-{id}",
    ":id",
    "$TENANT",
    "<id>",
    "[id]",
    "%",
    "%2A",
    "+",
    "...",
  ];
  const slips = [" t/*/", "t /*/", "\ufefft/*/", "t\u00a0/*/", "/t/*/", "./t/*/", "t//*/", "t/*//", "'t/*/"];
  for (const pattern of [...placeholders.map((one) => `t/${one}/`), ...slips]) {
    expect([parsePattern(pattern), meantPattern(pattern)]).toEqual([pattern, "t/*/"]);
  }
  for (
    const pattern of [
      "*/t/*/",
      "t/a b/",
      "t/auth0|1/",
      "t/a:b/",
      "t/a+b@c.d/",
      "t/größe/",
      "etcd/keys//app/*/",
      "/",
    ]
  ) {
    expect(meantPattern(pattern)).toBe(pattern);
  }
  for (const pattern of ["t/*/ ", "t/* /", "t/**/", "t/{sub}", "'t/*/'"]) {
    expect(() => parsePattern(pattern)).toThrow('did you mean "t/*/"?');
  }
});

test("a rule loses a limit only with replace", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  const run = (...args: string[]) => runProgram(["quota", ...args], { env: { CARILLON_URL: node.url! } });
  await node.admin.setQuota("t/*/", { keys: 1, logs: 2 });
  for (const dryRun of [true, false]) {
    await expect(node.admin.setQuota("t/*/", { keys: 5 }, { dryRun })).rejects.toThrow("also has logs 2");
  }
  expect((await run("set", "t/*/", "--keys", "5")).stderr).toContain(
    "try: carillon quota set --keys 5 --logs 2 't/*/'",
  );
  expect(await node.admin.quotas()).toEqual({ quotas: [{ pattern: "t/*/", keys: 1, logs: 2 }] });
  expect((await run("set", "t/*/", "--keys", "5", "--replace")).code).toBe(0);
  expect(await node.admin.quotas()).toEqual({ quotas: [{ pattern: "t/*/", keys: 5 }] });
});

test("the library, HTTP and the command line refuse a slip, and the advice gives a rule that limits", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  await using client = await open(node.url!);
  const run = (...args: string[]) => runProgram(["quota", ...args], { env: { CARILLON_URL: node.url! } });
  const advice = 'use the pattern "t/*/"';
  await expect(node.admin.setQuota("t/{sub}/", { keys: 0 })).rejects.toThrow(advice);
  await expect(client.admin.setQuota("t/:id/", { keys: 0 }, { dryRun: true })).rejects.toThrow(advice);
  expect((await fetch(`${node.url}/v1/quotas?pattern=%20t/*/&keys=0`, { method: "PUT" })).status).toBe(400);
  expect((await run("set", "t/{sub}/", "--keys", "0")).stderr).toContain(`${advice}, or add --insist`);
  expect(await node.admin.quotas()).toEqual({ quotas: [] });

  expect((await run("set", "t/{sub}/", "--keys", "0", "--insist")).code).toBe(0);
  expect((await run("set", "t/*/", "--keys", "0")).code).toBe(0);
  const doctor = async (): Promise<unknown[]> => {
    const { stdout } = await runProgram(["doctor", "--json"], { env: { CARILLON_URL: node.url! } });
    return JSON.parse(stdout).findings.filter(({ what }: { what: string }) => what === "quotas");
  };
  expect(await doctor()).toMatchObject([{
    text: expect.stringContaining(advice),
    remedy: `to delete it: carillon quota rm --url ${node.url} 't/{sub}/'`,
  }]);
  expect((await run("rm", "--url", node.url!, "t/{sub}/")).code).toBe(0);
  expect(await doctor()).toEqual([]);
  expect(await node.admin.quotas()).toEqual({ quotas: [{ pattern: "t/*/", keys: 0 }] });
  await expect(node.kv.put("t/1/key", "")).rejects.toThrow("its quota of 0 keys");
});
