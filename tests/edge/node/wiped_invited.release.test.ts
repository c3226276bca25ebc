/** Nodes of a cluster that has grown by invitation lose their disks. Neither a file nor an invitation lists all members. */
import { expect, test } from "bun:test";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { parseInvitation } from "../../../edge/cluster/document/invitation.ts";
import { join } from "../../../edge/node/membership/join.ts";
import { openNode } from "../../../edge/node/open.ts";
import { newNodeKey } from "../../../mod.ts";
import { freePorts } from "../../harness/ports.ts";
import { until } from "../../harness/until.ts";
import { runtime } from "#runtime";

async function founded() {
  const folder = mkdtempSync(`${tmpdir()}/carillon-invited-`);
  const ports = await freePorts(3);
  const { privateKey, publicKey } = newNodeKey();
  const options = {
    data: `${folder}/n1`,
    topology: { nodes: [{ name: "n1", link: `127.0.0.1:${ports[0]}` }] },
    link: { host: "127.0.0.1", port: ports[0]! },
    privateKey,
    keys: { n1: publicKey },
  };
  const first = await openNode(options, runtime);
  return {
    folder,
    options,
    first,
    async invite(id: number) {
      const { invitation } = await first.admin.inviteNode(`n${id}`, { link: `127.0.0.1:${ports[id - 1]}` });
      return parseInvitation(invitation!);
    },
    async [Symbol.asyncDispose]() {
      await first.close();
      rmSync(folder, { recursive: true });
    },
  };
}

test("a node that has only its invitation tells no member that it was removed", async () => {
  await using cluster = await founded();
  const [second, third] = [await cluster.invite(2), await cluster.invite(3)];
  await using healthy = await join({ data: `${cluster.folder}/n2` }, second, runtime);
  const data = `${cluster.folder}/n3`;
  await (await join({ data }, third, runtime)).close();
  await until("n2 knows n3", async () => (await healthy.admin.config()).nodes[2]!.state === "member");
  // Without n1, it cannot learn of n2.
  await cluster.first.close();
  for (const file of readdirSync(data)) if (file !== "node.key") rmSync(`${data}/${file}`);
  let isRefused = false;
  const onNotice = (text: string) => void (isRefused ||= text.includes("claims to be node 2"));
  await using _wiped = await openNode({ data, self: "n3", joinToken: third.token, onNotice }, runtime, {
    invited: { document: third.document, self: 3 },
  });
  const isRemoved = async () => (await healthy.status()).notReady.join().includes("has removed");
  await until("n2 has dialled it", async () => isRefused || await isRemoved());
  expect(await isRemoved()).toBe(false);
}, 60_000);

test.each(["h2", "udp"] as const)(
  "a wiped founder that is dialled over %s begins no cluster",
  async (driver) => {
    await using cluster = await founded();
    const { options, first, folder } = cluster;
    await (await join({ data: `${folder}/n2` }, await cluster.invite(2), runtime)).close();
    await first.close();
    const links = { driver, mtuBytesMax: null, trace: null };
    await using peer = await openNode({ data: `${folder}/n2`, links }, runtime);
    rmSync(options.data, { recursive: true });
    const start = () => openNode(options, runtime).then((node) => node.close()).then(() => "started", String);
    expect(await start()).toContain("carillon config export");
    await peer.close();
    expect(await start()).toContain("carillon config export");
    rmSync(`${options.data}/dialled`);
    expect(await start()).toBe("started");

    // Once it has a journal, no sender can stop it.
    await using _stranger = await openNode({ data: `${folder}/n2`, links }, runtime);
    expect(await start()).toBe("started");
  },
  60_000,
);

test("a wiped node of the first region rejoins, but the whole region begins no cluster", async () => {
  const folder = mkdtempSync(`${tmpdir()}/carillon-invited-`);
  await using stack = new AsyncDisposableStack();
  stack.defer(() => rmSync(folder, { recursive: true }));
  const ports = await freePorts(4);
  const pairs = [0, 1, 2].map(() => newNodeKey());
  const start = async (at: number) =>
    stack.use(
      await openNode({
        self: `n${at}`,
        data: `${folder}/n${at}`,
        topology: {
          nodes: pairs.map((_, at) => ({ name: `n${at}`, region: "fra", link: `127.0.0.1:${ports[at]}` })),
        },
        privateKey: pairs[at]!.privateKey,
        keys: Object.fromEntries(pairs.map(({ publicKey }, at) => [`n${at}`, publicKey])),
        readyWithinMs: 30_000,
      }, runtime),
    );
  const nodes = await Promise.all([0, 1, 2].map(start));
  const wipe = async (at: number) => {
    await nodes[at]!.close();
    rmSync(`${folder}/n${at}`, { recursive: true });
  };
  await nodes[0]!.kv.put("a", "old", { ttlMs: 600_000 });
  const { invitation } = await nodes[0]!.admin.inviteNode("far", { link: `127.0.0.1:${ports[3]}` });
  stack.use(await join({ data: `${folder}/far` }, parseInvitation(invitation!), runtime));

  await wipe(0);
  nodes[0] = await start(0);
  expect((await nodes[0].kv.get("a"))!.text()).toBe("old");

  await Promise.all([0, 1, 2].map(wipe));
  const results = await Promise.all([0, 1, 2].map((at) => start(at).then(() => "ready", String)));
  expect(results).not.toContain("ready");
  expect(results.join()).toContain("carillon config export");
}, 120_000);
