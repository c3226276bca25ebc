/** A backup continues at a second replica when the one that it reads from dies, and is still one snapshot. */
import { afterEach, expect, test } from "bun:test";
import { type BackupSection, readBackup, writeBackup } from "../../edge/backups/file/content.ts";
import { KeyHashes } from "../../services/backup/key_hashes.ts";
import { failure } from "../harness/failure.ts";
import { PeerNetwork } from "../harness/peer_network.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { settled } from "../harness/sequencer.ts";
import { closedAfterEach } from "../harness/services_cluster.ts";
import { slow } from "../harness/slow.ts";

const start = closedAfterEach(afterEach);
const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

function linesOf({ kind, content }: BackupSection): string[] {
  if (kind === "keys") return content.map(({ key, version }) => `${text(key)} ${version}`);
  if (kind === "records") return content.map(({ offset, position }) => `${offset} ${position}`);
  return kind === "head" ? [] : [JSON.stringify(content)];
}

/** n1 to n3 have the data, in more than one batch of each kind. The backups are made at n4. */
async function filled() {
  const peers = new PeerNetwork();
  const groups = [{ name: "main", acceptors: ["n1"], learners: ["n1", "n2", "n3"], keys: [{}] }];
  const { services } = start({ nodes: 4, topology: { groups }, peers });
  const { kv, log } = services[2]!;
  const value = new Uint8Array(100_000);
  for (let n = 0; n < 8; n++) await kv.put(`k${n}`, value);
  for (const name of ["a", "b"]) {
    await log(name).create();
    for (let n = 0; n < 7; n++) await log(name).append(value);
  }
  const open = async () => readBackup(writeBackup(await services[3]!.backup(), ""), "it");
  return { peers, kv, log, open };
}

slow.test("a backup is the same whenever its replica dies, whatever has been written since", async () => {
  for (let blocks = 1;; blocks++) {
    const { peers, kv, log, open } = await filled();
    const expected = await Array.fromAsync(await open());
    const sections = await open();
    const read: BackupSection[] = [];
    while (read.length < blocks) read.push((await sections.next()).value);
    await kv.deleteRange({ start: "k", end: "l" });
    await kv.put("later", "");
    await log("b").append("later");
    peers.fail(1, "down");
    read.push(...await Array.fromAsync(sections));
    expect(read.flatMap(linesOf).sort()).toEqual(expected.flatMap(linesOf).sort());
    await settled();
    expect(peers.open).toBe(0);
    if (blocks === expected.length) return expect(blocks).toBeGreaterThan(10);
  }
});

test("a standby that is silent does not delay a backup, and one that has died too fails it", async () => {
  const { peers, open } = await filled();
  peers.fail(2, "silent");
  expect((await Array.fromAsync(await open())).at(-1)!.content).toMatchObject({ keys: 8, records: 14 });
  peers.fail(2, null);
  const sections = await open();
  await settled();
  for (const node of [1, 2]) peers.fail(node, "down");
  expect(await failure(Array.fromAsync(sections))).toMatchObject({ code: "unreachable", retryable: true });
});

slow.test("a backup of another region continues over links when the node that sends it is killed", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 3 } });
  const value = new Uint8Array(1 << 19);
  for (let n = 0; n < 24; n++) await cluster.node("us1").kv.put(`us/${n}`, value);
  const sent = new Map<number, number>();
  cluster.onArrival((from, to, bytes) => to === 1 && sent.set(from, (sent.get(from) ?? 0) + bytes));
  const sections = readBackup(cluster.node("eu1").admin.backup(), "it");
  for (const kind of ["head", "keys"]) expect((await sections.next()).value).toMatchObject({ kind });
  const [sender, bytes] = [...sent].reduce((a, b) => b[1] > a[1] ? b : a);
  expect(bytes).toBeLessThan(11 << 20);
  cluster.kill(sender);
  expect((await Array.fromAsync(sections)).at(-1)!.content).toMatchObject({ keys: 24, bytes: 12 << 20 });
});

test("sent keys are recognized in any order, and others are not", () => {
  const sent = new KeyHashes();
  const keys = Array.from({ length: 20_000 }, (_, n) => `user/${n}`);
  const isSent = (_: string, n: number): boolean => n % 3 === 0;
  for (const key of keys.filter(isSent).reverse()) sent.add(key);
  expect(keys.filter((key) => sent.has(key))).toEqual(keys.filter(isSent));
});
