/** What a join writes is on disk before the join continues, and before a node has closed. */
import { expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as joinPath } from "node:path";
import { runtime } from "#runtime";
import { parseInvitation } from "../../../edge/cluster/document/invitation.ts";
import { join } from "../../../edge/node/membership/join.ts";
import { openNode, readIfThere } from "../../../edge/node/open.ts";
import { newNodeKey, open } from "../../../mod.ts";
import { freePorts } from "../../harness/ports.ts";
import { elapse, until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

/** A standalone node that accepts peers, on disks that take long to write the given file. */
async function withSlowDisks(slowFile: string) {
  const folder = mkdtempSync(joinPath(tmpdir(), "carillon-join-"));
  const writes = { pending: 0 };
  const openDisk = runtime.openDisk.bind(runtime);
  const spy = spyOn(runtime, "openDisk").mockImplementation(async (root) => {
    const disk = await openDisk(root);
    return {
      ...disk,
      async replace(file, bytes) {
        if (file !== slowFile) return await disk.replace(file, bytes);
        writes.pending++;
        await elapse(1_000, "a slow disk");
        await disk.replace(file, bytes).finally(() => writes.pending--);
      },
    };
  });
  const [own, other] = await freePorts(2);
  const { privateKey, publicKey } = newNodeKey();
  const first = await open({
    data: joinPath(folder, "n1"),
    topology: { nodes: [{ name: "n1", link: `127.0.0.1:${own}` }] },
    link: { host: "127.0.0.1", port: own! },
    privateKey,
    keys: { n1: publicKey },
  });
  return {
    folder,
    first,
    writes,
    invite: () => first.admin.inviteNode("n2", { link: `127.0.0.1:${other}` }),
    async [Symbol.asyncDispose]() {
      await first.close();
      spy.mockRestore();
      rmSync(folder, { recursive: true });
    },
  };
}

test("a machine joins although its disk is slow, and needs no invitation afterwards", async () => {
  await using cluster = await withSlowDisks("cluster");
  const { invitation } = await cluster.invite();
  const data = joinPath(cluster.folder, "n2");
  await using joined = await join({ data }, parseInvitation(invitation!), runtime);
  const { document } = (await readIfThere({ data }, runtime))!;
  expect(document.nodes.find(({ name }) => name === "n2")!.keys).toEqual([expect.stringMatching(/^ck1_/)]);
  await joined.ready(30_000);
});

test("the cluster can be changed while a second node restarts during its join", async () => {
  await using cluster = await withSlowDisks("none");
  const { invitation } = await cluster.invite();
  const data = joinPath(cluster.folder, "n2");
  const [restarting, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  let starts = 0;
  const openDisk: typeof runtime.openDisk = async (root) => {
    if (starts === 1 && isClosed()) {
      restarting.resolve();
      await resumed.promise;
    }
    return await runtime.openDisk(root);
  };
  let isClosed = (): boolean => false;
  const joining = join({ data }, parseInvitation(invitation!), { ...runtime, openDisk }, {
    onAssembled: (node) => {
      starts++;
      const close = spyOn(node, "close");
      isClosed = () => close.mock.calls.length > 0;
    },
  });
  await restarting.promise;
  const link = `127.0.0.1:${(await freePorts(1))[0]}`;
  const invited = await cluster.first.admin.inviteNode("n3", { link }).then(
    () => "invited",
    ({ code }) => code,
  );
  resumed.resolve();
  await using _ = await joining;
  expect(invited).toBe("invited");
  expect((await cluster.first.admin.config()).configurationGroup!.acceptors).toEqual(["n1", "n2"]);
});

test("closing waits for a configuration that is being stored", async () => {
  await using cluster = await withSlowDisks("cluster");
  await cluster.invite();
  await until("the configuration is being written", () => cluster.writes.pending > 0);
  await cluster.first.close();
  expect(cluster.writes.pending).toBe(0);
});

test("closing waits for a learned key that is being stored", async () => {
  await using cluster = await withSlowDisks("learned.keys");
  const { self, token, document } = parseInvitation((await cluster.invite()).invitation!);
  const { id } = document.nodes.find(({ name }) => name === self)!;
  const options = { data: joinPath(cluster.folder, "n2"), self, joinToken: token, readyWithinMs: 0 };
  await using _joining = await openNode(options, runtime, { invited: { document, self: id } });
  await until("the key is being written", () => cluster.writes.pending > 0);
  await cluster.first.close();
  expect(cluster.writes.pending).toBe(0);
});
