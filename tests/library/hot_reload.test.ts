/** Opening a data directory that this process has open already. The locks are real. */
import { expect, test } from "bun:test";
import { rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { AbandonedBody } from "../../edge/access/admission.ts";
import { openShared } from "../../edge/node/shared_nodes.ts";
import { lockDirectory } from "../../edge/runtime/lock.ts";
import { CarillonError, type NodeOptions, open } from "../../mod.ts";
import { Folder, root } from "../package/kit.ts";

/** Evaluates a module again. */
const copyOf = (path: string) => import(`${join(root, path)}?copy`);

test("concurrent handles share a node, by any path, until the last one closes", async () => {
  using folder = new Folder();
  const [data, link] = [join(folder.path, "data"), join(folder.path, "link")];
  const [first, second] = await Promise.all([open({ data }), open({ data: `${data}/` })]);
  symlinkSync(data, link);
  const third = await open({ data: link });
  await Promise.all([first.close(), first.close(), second[Symbol.asyncDispose]()]);
  await third.kv.put("greeting", "hello");
  // A reload does not wait for the old module's clean-up.
  void third.close();
  const next = await open({ data });
  await expect(third.kv.get("greeting")).rejects.toMatchObject({ code: "closed" });
  expect((await next.kv.get("greeting"))?.text()).toBe("hello");
  await next.close();
  await (await lockDirectory(data))();
});

test("other options are refused by name, and each open handle has its callbacks", async () => {
  using folder = new Folder();
  const told: string[] = [];
  const options = (name: string): NodeOptions => ({
    data: folder.path,
    token: ["secret"],
    onEvent: ({ kind }) => void (kind === "config-refused" && told.push(name)),
  });
  await using old = await open(options("old")), reloaded = await open(options("new"));
  await expect(open({ ...options("refused"), token: ["other"] })).rejects.toThrow(
    "it is already open in this process, with other options (token); close",
  );
  old.tell({ kind: "config-refused", reason: "" });
  await old.close();
  reloaded.tell({ kind: "config-refused", reason: "" });
  expect(told).toEqual(["old", "new", "new"]);
});

test("a directory that was removed gets a new node", async () => {
  using folder = new Folder();
  await using old = await open({ data: folder.path });
  await old.kv.put("greeting", "hello");
  rmSync(folder.path, { recursive: true });
  await using fresh = await open({ data: folder.path });
  expect(await fresh.kv.get("greeting")).toBeNull();
});

test("a node that has crashed, or has failed to start, is not shared", async () => {
  using folder = new Folder();
  const data = folder.path;
  let crash: NodeOptions["onCrash"];
  const failed = open({ data, self: "not a name" }).catch(({ code }) => code);
  await (await open({ data })).close();
  expect(await failed).toBe("config");
  await using crashed = await openShared({ data }, {
    start: ({ onCrash }) => (crash = onCrash, open()),
    handleOf: (node) => node,
  });
  crash!(new Error("the disk has failed"));
  await using next = await open({ data });
  expect([next === crashed, (await next.kv.put("k", "v")).ok]).toEqual([false, true]);
});

test("another copy of the library finds the node, and recognizes its errors", async () => {
  using folder = new Folder();
  await using node = await open({ data: folder.path });
  await node.kv.put("greeting", "hello");
  await using same = await (await copyOf("edge/node/shared_nodes.ts")).openShared({ data: folder.path }, {});
  expect((await same.kv.get("greeting")).text()).toBe("hello");
  const { CarillonError: Copy } = await copyOf("core/errors.ts");
  const error = new CarillonError("closed", "");
  expect([
    Copy === CarillonError,
    error instanceof Copy,
    error instanceof AbandonedBody,
    new Error() instanceof Copy,
  ])
    .toEqual([false, true, false, false]);
});

test("a worker thread is told that its own process has the directory", async () => {
  using folder = new Folder();
  folder.write(
    "worker.ts",
    `import { lockDirectory } from ${JSON.stringify(join(root, "edge/runtime/lock.ts"))};
    postMessage(await lockDirectory(import.meta.dir).then(() => "locked", ({ message }) => message));`,
  );
  const release = await lockDirectory(folder.path);
  const worker = new Worker(join(folder.path, "worker.ts"));
  const { data } = await new Promise<MessageEvent>((resolve) => worker.onmessage = resolve);
  worker.terminate();
  await release();
  expect(data).toContain("it is already open in this process; threads cannot share a node");
});
