/** A replica that is cut off during a backup reports that its group has no quorum. That is only its own view. */
import { expect } from "bun:test";
import { readBackup, writeBackup } from "../../edge/backups/file/content.ts";
import type { BackupOptions } from "../../services/backup/backup.ts";
import { failure } from "../harness/failure.ts";
import { reaching } from "../harness/marks.ts";
import { PeerNetwork } from "../harness/peer_network.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";

/** Backs up at eu1, and cuts these nodes off from the others once they know the position. Peer calls still reach them. */
async function keysSaved(
  us: number,
  cutOff: readonly string[],
  options: (nowMs: number) => BackupOptions,
): Promise<unknown> {
  const peers = new PeerNetwork();
  await using cluster = await startRegional({ regions: { eu: 1, us }, peers });
  await cluster.node("us1").kv.put("us/a", "1");
  await cluster.sleep(500);
  peers.beforeRequest = (request) => {
    if (!request.endsWith(" send")) return;
    peers.beforeRequest = null;
    for (const node of cutOff) cluster.isolate([node]);
    return undefined;
  };
  const backup = await cluster.at("eu1").backup(options(Date.now()));
  return (await Array.fromAsync(readBackup(writeBackup(backup, ""), "it"))).at(-1)!.content;
}

slow.test(
  "the standby replaces a replica that is cut off, also for a backup at a given time",
  reaching(["backup: the standby replaces a replica that has no view"], async () => {
    expect(await keysSaved(3, ["us1"], () => ({}))).toMatchObject({ keys: 1 });
    expect(await keysSaved(3, ["us1"], (nowMs) => ({ at: nowMs + 500 }))).toMatchObject({ keys: 1 });
  }),
);

slow.test("a backup asks the other replicas if the standby is cut off too", async () => {
  expect(await keysSaved(5, ["us1", "us2"], () => ({}))).toMatchObject({ keys: 1 });
});

slow.test("a group that has really lost its quorum fails the backup, or is left out of a partial one", async () => {
  const all = ["us1", "us2", "us3"];
  expect(await failure(keysSaved(3, all, () => ({})))).toMatchObject({
    code: "no-quorum",
    facts: { groups: ["us"] },
  });
  expect(await keysSaved(3, all, () => ({ partial: true }))).toMatchObject({ keys: 0 });
});
