/** What 0.3.0 stores for jobs, issuers with claims, large records of moves, erasures and mirrors. Later releases must read it. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { ownerOf } from "../../core/key_ranges.ts";
import type { Change } from "../../edge/cluster/document/change.ts";
import { type ClusterDocument, movesOf, readDocument } from "../../edge/cluster/document/document.ts";
import { assertChange } from "../../edge/cluster/rules/invariants.ts";
import { advanceMove, endMove, switchKeys } from "../../edge/cluster/changes/keys.ts";
import { endBatch } from "../../edge/cluster/changes/log_moves.ts";
import { advanceJobs, jobsAtLogs, settleLogs } from "../../edge/cluster/changes/move_jobs.ts";
import { jobStatuses } from "../../edge/cluster/status/move_status.ts";
import { digestOf, formatCursor, parseCursor } from "../../edge/mirror/cursor.ts";
import { openNode } from "../../edge/node/open.ts";
import { credentialsKey } from "../../edge/security/credentials/store.ts";
import { ErasureLedger, type LedgerOptions } from "../../edge/storage/checkpoints/erasure/ledger.ts";
import { kvService } from "../../services/machines/command.ts";
import { KvMachine } from "../../services/machines/kv/machine.ts";
import { itemBytesMax } from "../../services/machines/restore.ts";
import { root, sender, statusOf } from "../edge/security/credentials/callers.ts";
import { newSigner } from "../harness/provider.ts";
import { Holder } from "../services/machines/store/kit.ts";

const fixture = (name: string) => Bun.file(new URL(`../data/${name}`, import.meta.url));

function withJobsFinished(document: ClusterDocument): ClusterDocument {
  const nextSteps = (): Change[] => {
    const [[move], [batch], [job]] = [movesOf(document), document.logMoves ?? [], jobsAtLogs(document)];
    if (move !== undefined) return [advanceMove(move, "committed"), switchKeys(move), endMove(move)];
    return batch !== undefined ? [endBatch(batch, false)] : job !== undefined ? [settleLogs(job, [])] : [];
  };
  for (let steps = nextSteps(); steps.length > 0; steps = nextSteps()) {
    for (const step of steps) assertChange(document, document = advanceJobs(step(document)));
  }
  expect(document.moveJobs).toEqual([]);
  return document;
}

test("stored jobs continue: one halfway, one that waits for it, and one that empties a group", async () => {
  const stored = readDocument(await fixture("move_jobs_1.json").json())!;
  expect(jobStatuses(stored)).toMatchObject([
    { from: "t/", target: "sin", ranges: 21, moved: 1 },
    { from: "t/3/", target: "fra", moved: 0 },
    { from: "u", source: "fra", target: "iad", moved: 0 },
  ]);
  const document = withJobsFinished(stored);
  const owners = ["t/", "t/3/a", "t/9/a", "t/z", "v"].map((key) => ownerOf(document.groups, key)!.name);
  expect(owners).toEqual(["sin", "fra", "sin", "sin", "iad"]);
});

test("a stored job for a region leaves the keys that any of its shards has", async () => {
  const { groups } = withJobsFinished(readDocument(await fixture("shard_job_1.json").json())!);
  const owners = ["fra/t0001/x/a", "fra/t0002/a", "iad/a"].map((key) => ownerOf(groups, key)!.name);
  expect(owners).toEqual(["fra", "fra.2", "fra"]);
});

test("a stored issuer fills its grants with claims", async () => {
  const [stored, signer] = await Promise.all([fixture("issuer_claims_1.json").json(), newSigner("one")]);
  // The fixture has no private key.
  stored.credentials[0].issuer.keys = [signer.jwk];
  await using app = await openNode({ token: root }, runtime);
  await app.components.services.cluster!.put(credentialsKey, { json: stored });
  const send = sender(app, await signer.sign({ o: { id: "acme" } }));
  expect((await (await send("GET /v1/whoami")).json()).grants).toEqual([
    { kind: "keys", prefix: "t/acme/", rights: ["write", "place"] },
    { kind: "logs", prefix: "t/acme/", rights: ["read"] },
  ]);
  expect(await statusOf(send("PUT /v1/kv/t/other/a", "1"))).toBe(403);
});

test("a checkpoint whose moves and arrivals are in pieces loads", async () => {
  const bytes = Bun.gunzipSync(await fixture("checkpoint_pieces_4.bin.gz").bytes());
  const holder = new Holder(kvService, (files) => new KvMachine(undefined, files));
  holder.restore({ major: 3_400, group: 1, minor: 0 }, bytes, () => 100_000);
  const { moves, history } = holder.machine;
  expect(Math.min(moves.write().length, history.arrivals.write()!.length)).toBeGreaterThan(itemBytesMax);
  // Odd tenants have left, and even ones have arrived.
  const keyOf = (tenant: number): string => `${String(tenant).padEnd(2_000, "-")}/a`;
  expect([1, 2, 2_199, 2_200].map((tenant) => moves.hasLeft(keyOf(tenant)))).toEqual([
    true,
    false,
    true,
    false,
  ]);
  expect(history.movedInAt(keyOf(2_200), `${keyOf(2_200)}\0`)).toEqual({ major: 3_400, group: 1, minor: 0 });
});

test("a mirror's cursors keep their form, and the digests of their ranges", async () => {
  for (const { range, position, witness, cursor } of await fixture("mirror_cursors_1.json").json()) {
    const keyBytes = new TextEncoder().encode(witness?.key);
    const parsed = { position, witness: witness && { version: witness.version, keyBytes } };
    expect(parseCursor(cursor, digestOf(range))).toEqual(parsed);
    expect(formatCursor(parsed, digestOf(range))).toBe(cursor);
  }
});

test("the file `erasure` says where the node has left groups, so that it erases only after another departure", async () => {
  const bytes = await fixture("erasure_left_1").bytes();
  const afterLeaving = async (last: number) => {
    const [reasons, saved]: [string[], Uint8Array[]] = [[], []];
    const disk = {
      list: () => ["erasure"],
      size: () => bytes.length,
      read: () => bytes,
      replace: (_: string, written: Uint8Array) => saved.push(written),
    };
    const options = {
      node: {
        disk,
        view: () => ({ groups: [] }),
        takeDepartures: () => [{ group: 2, last, hadEntries: false }],
      },
      topology: { groups: [], nodes: [] },
      machines: { kvs: new Map(), logMoves: new Map() },
      tracked: [],
      crc32: runtime.crc32,
    };
    const ledger = new ErasureLedger(options as unknown as LedgerOptions, (reason) => reasons.push(reason));
    await ledger.open();
    await ledger.save(() => ({ isDue: false, isForced: false }));
    return { reasons, saved };
  };
  expect(await afterLeaving(700)).toEqual({ reasons: [], saved: [bytes] });
  expect((await afterLeaving(701)).reasons).toEqual(["forced"]);
});
