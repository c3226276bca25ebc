/** A checkpoint of 0.4.0 that has etcd's revision is read. The journal before it may be gone, so replaying that is no substitute. */
import { expect } from "bun:test";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { Client, openWithEtcd } from "../edge/protocols/facades/etcd/kit.ts";
import { Scratch } from "../edge/protocols/facades/etcd/programs.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";

needsRelease("337f80f8")("the section of etcd's revision is not mistaken for another", async () => {
  using scratch = new Scratch();
  await using older = await OlderRelease.of("337f80f8");
  const { openNode } = await import(join(older.directory, "edge/node/open.ts"));
  const { runtime } = await import(join(older.directory, "edge/runtime/bun.ts"));
  const before = await openNode(
    { data: scratch.path, http: false, etcd: { host: "127.0.0.1", port: 0 } },
    runtime,
  );
  using writer = new Client(before.etcdUrl);
  const revision = await writer.put("k", "v");
  await before.components.checkpoints.makeAll();
  await before.close();
  expect(readdirSync(scratch.path, { recursive: true }).join()).toContain("checkpoint-");

  const notices: string[] = [];
  await using node = await openWithEtcd({ data: scratch.path, onNotice: (one) => void notices.push(one) });
  expect(notices.join()).not.toMatch(/checkpoint/i);
  using reader = new Client(node.etcdUrl);
  expect(await reader.get("k")).toMatchObject({ mod_revision: revision });
}, 60_000);
