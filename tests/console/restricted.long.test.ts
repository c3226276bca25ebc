/** The console with restricted tokens, in a real browser: it offers only what they may do. */
import { expect } from "bun:test";
import type { Grant } from "../../edge/security/credentials/record.ts";
import { readOnlyGrants } from "../../edge/security/credentials/record.ts";
import { open } from "../../mod.ts";
import { newSigner, ownKeys } from "../harness/provider.ts";
import { until } from "../harness/until.ts";
import { inChromium } from "../proxy/browser.ts";
import { Browser } from "./browser.ts";

inChromium("the console shows only what the token may do", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root" });
  for (const key of ["shop/apple", "secret/plan", "motd", "user/ada/note"]) {
    await node.kv.put(key, `in ${key}`);
  }
  await node.log("orders").create();
  await node.log("orders").append("first order");
  await using page = await Browser.open(node.url!);
  const signIn = async (token: string): Promise<void> => {
    await page.type(".token input", token);
    await page.click("Continue");
  };
  const signInAs = async (name: string, grants: readonly Grant[]): Promise<void> => {
    await signIn((await node.admin.createToken(name, { grants })).token!);
    await page.shows(".caller", name);
  };
  const texts = (selector: string): Promise<string[]> => page.texts(selector);

  await signInAs("clerk", [{ kind: "keys", prefix: "shop/", rights: ["read"] }]);
  await page.shows(".rows", "shop/apple");
  expect([await texts("nav a"), await texts(".rows tbody th")]).toEqual([["Keys", "Activity"], [
    "shop/apple",
  ]]);
  await node.kv.put("shop/pear", "new");
  await page.shows(".rows", "shop/pear");
  await page.click("shop/apple");
  await page.holds("textarea", "in shop/apple");
  expect(await page.value<boolean>("document.querySelector('textarea').readOnly")).toBe(true);
  expect(await texts("main button")).toEqual(["Previous", "Next", "Close", "Copy"]);
  await page.type(".list input", "secret/");
  await page.shows(".list .empty", "may list only");
  await page.value("location.hash = '#/world'");
  await page.shows(".rows", "shop/apple");
  expect(await texts(".rows .group")).toEqual([]);
  await using _own = await node.kv.lock("shop/stock");
  await using _other = await node.kv.lock("secret/vault");
  await page.click("Activity");
  await page.shows(".facts", "shop/stock");
  expect([await texts(".tabs a"), await texts(".facts tbody th")]).toEqual([["Locks", "Usage"], [
    "shop/stock",
  ]]);
  await page.type(".tabs input", "secret/");
  await page.shows(".empty", "may not list");
  await page.click("Keys");
  expect(await node.admin.metrics()).not.toContain('code="403"');

  await node.admin.revokeCredential("clerk");
  await page.shows(".token p", "rejected that token");
  await signInAs("board", readOnlyGrants);
  await page.shows(".state", "1 node, healthy");
  expect(await texts("nav a")).toEqual(["Keys", "Logs", "Health", "Cluster", "Activity"]);
  await page.click("Logs");
  await page.click("orders");
  await page.shows(".tail", "first order");
  expect(await texts("main button")).toEqual(["Close", "Copy"]);
  await page.click("Health");
  await page.shows("h1", "The cluster is healthy");
  await page.click("Cluster");
  await page.shows(".facts", "all keys");
  await page.click("Activity");
  await page.shows(".empty", "only an admin token");
  await page.click("Queues");
  await page.shows(".empty", "No log has a consumer");
  await page.click("Keys");
  await page.shows(".rows td.group", "main");
  expect(await node.admin.metrics()).not.toContain('code="403"');

  await page.click("Sign out");
  // An evaluation fails if it meets the reload.
  await until("the page has reloaded", () => page.text(".token h1").catch(() => ""));
  const signer = await newSigner();
  const grants = [...ownKeys.grants, { kind: "keys", name: "motd", rights: ["read"] }] as const;
  await node.admin.createIssuer("web", { ...ownKeys, grants, keys: [signer.jwk] });
  await signIn(await signer.sign());
  await page.shows(".caller", "ada");
  await page.click("user/ada/note");
  await page.holds("textarea", "in user/ada/note");
  await page.type("textarea", "changed");
  await page.click("Save");
  await page.shows(".rows", "changed");
  await page.click("motd");
  await page.holds("textarea", "in motd");
  expect(await texts("main button")).toEqual(["New key", "Previous", "Next", "Close", "Copy"]);
  expect(page.errors).toEqual([]);
});
