/** The guard through which a replica's state is deleted to make space for a peer's checkpoint. */
import { expect, test } from "bun:test";
import type { Position } from "../../../../core/position.ts";
import type { Head } from "../../../../edge/storage/checkpoints/blocks.ts";
import {
  FullDiskRecovery,
  type FullDiskRecoveryOptions,
} from "../../../../edge/storage/checkpoints/full_disk_recovery.ts";
import type { TrackedReplica } from "../../../../edge/storage/checkpoints/tracked.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const ids = (prefix: string, count: number): string[] => Array.from({ length: count }, (_, n) => prefix + n);
const own = ids("own", 50);
const theirs = ids("theirs", 40);

/** The replica has 50 files of 100 bytes. The checkpoint, of node 2, needs one of them and 40 others. */
const usual = {
  isLeftBehind: true,
  isOver: false,
  isInvalid: false,
  isQuarantined: false,
  isDiverged: false,
  divergent: [] as number[],
  contradicts: false,
  isDistrusted: false,
  hasHead: true,
  home: 1,
  reached: 10,
  checkpointBytes: 100,
  /** 0 if no peer offers it. */
  lastFileBytes: 100,
  /** Another replica has these files too. */
  shared: [] as string[],
};
type Facts = typeof usual;

/** Returns what is deleted. `later` takes effect while the peers are asked for their files. */
async function deleted(first: Partial<Facts>, later: Partial<Facts> = {}): Promise<string[]> {
  const facts = { ...usual, ...first };
  const acts: string[] = [];
  let held: readonly string[] = [];
  const filesOf = (names: readonly string[]) => ({
    full: names.map((id) => ({ stored: { id } })),
    abandon: () => acts.push("files"),
  });
  const tracked = {
    members: [1, 2, 3],
    get isInvalid() {
      return facts.isInvalid;
    },
    replica: {
      name: "main",
      home: 1,
      groups: [1],
      get reached() {
        return at(facts.reached);
      },
      files: filesOf(own),
      lose: () => acts.push("state"),
    },
  } as unknown as TrackedReplica;
  const head = { position: at(20), groups: [{ group: facts.home }], files: [own[0], ...theirs] };
  const recovery = new FullDiskRecovery({
    node: {
      isLeftBehind: () => facts.isLeftBehind,
      contradicts: () => facts.contradicts,
      view: () => ({ groups: [{ group: 1, isDiverged: facts.isDiverged, divergent: facts.divergent }] }),
    },
    quarantine: { of: () => facts.isQuarantined ? {} : null },
    store: {
      of: () => [{ files: own, bytes: 100 }],
      tryToForget: () => Promise.resolve(acts.push("checkpoint")),
    },
    data: {
      sizeOf: (id: string) => own.includes(id) ? 100 : 0,
      hold: (files: readonly string[]) => (held = files, () => held = []),
      // The sweep would otherwise take a file that both states share.
      sweep: () => Promise.resolve(acts.push(held.includes(own[0]!) ? "other files" : "needed files")),
    },
    exchange: {
      isDistrusted: () => facts.isDistrusted,
      headOf: () => Promise.resolve(facts.hasHead ? head as unknown as Head : null),
      sizesOf: (some: readonly string[]) => {
        Object.assign(facts, later);
        const sizes = some.map((id) => [id, id === theirs.at(-1) ? facts.lastFileBytes : 100] as const);
        return Promise.resolve(new Map(sizes.filter(([, bytes]) => bytes > 0)));
      },
    },
    tracked: [tracked, { replica: { files: filesOf(facts.shared) } }],
    log: () => {},
  } as unknown as FullDiskRecoveryOptions);
  const found = { name: "main", position: at(20), bytes: facts.checkpointBytes, sources: [2] };
  const release = await recovery.makeRoomFor(tracked, found, () => facts.isOver);
  expect(release === null).toBe(acts.length === 0);
  return acts;
}

test.each<Partial<Facts>>([{}, { divergent: [3] }, { lastFileBytes: 999 }])(
  "a state is deleted for a smaller checkpoint: %j",
  async (facts) => expect(await deleted(facts)).toEqual(["state", "files", "checkpoint", "other files"]),
);

test.each<[string, Partial<Facts>]>([
  ["is damaged", { isDistrusted: true }],
  ["is no longer offered", { hasHead: false }],
  ["is of another group with the same name", { home: 2 }],
  ["has a 40th file that no peer offers", { lastFileBytes: 0 }],
  ["has a 40th file that would not fit", { lastFileBytes: 1_000 }],
  ["has a file of its own that would not fit", { checkpointBytes: 1_000 }],
  ["would fit only without the files of another replica", { shared: own.slice(-10) }],
])("a state is kept if the checkpoint %s", async (_, facts) => expect(await deleted(facts)).toEqual([]));

test.each<[string, Partial<Facts>]>([
  ["its group needs it", { isLeftBehind: false }],
  ["the node closes or drops it", { isOver: true }],
  ["it has reached the checkpoint", { reached: 20 }],
  ["it awaits a rollback", { isInvalid: true }],
  ["it has failed a state check", { isQuarantined: true }],
  ["its log has diverged", { isDiverged: true }],
  ["its log differs from that of the source", { divergent: [2] }],
  ["its log contradicts the checkpoint", { contradicts: true }],
])("a state is kept if %s, even if that shows at the last moment", async (_, facts) => {
  expect([await deleted(facts), await deleted({}, facts)]).toEqual([[], []]);
});
