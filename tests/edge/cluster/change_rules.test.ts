/** Which changes of the configuration are refused, and which do nothing because they are repeated or late. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { metaId } from "../../../core/topology.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  announce,
  dismiss,
  drainNode,
  invite,
  type Invited,
  removeNode,
  replaceNode,
  setGroup,
} from "../../../edge/cluster/changes/membership.ts";
import { type ClusterDocument, movesOf, withGroupReplaced } from "../../../edge/cluster/document/document.ts";
import { checkRoom } from "../../../edge/cluster/rules/document_size.ts";
import { giveUpGroups, markFenced, settleLoss } from "../../../edge/cluster/recovery/give_up.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";
import { formatInvitation, parseInvitation } from "../../../edge/cluster/document/invitation.ts";
import {
  addGroup,
  advanceMove,
  cancelMoves,
  endMove,
  openMovesMax,
  splitKeys,
  startMove,
  switchKeys,
} from "../../../edge/cluster/changes/keys.ts";
import { markReady } from "../../../edge/cluster/changes/learners.ts";
import {
  advanceBatch,
  cancelLogMoves,
  endBatch,
  follows,
  startLogMoves,
} from "../../../edge/cluster/changes/log_moves.ts";
import { failBatch, failMove } from "../../../edge/cluster/changes/move_failures.ts";
import {
  advanceJobs,
  moveJobsMax,
  queueJob,
  settleLogs,
  startJob,
} from "../../../edge/cluster/changes/move_jobs.ts";
import { planPlacement, withLogAtKey, withPlacement } from "../../../edge/cluster/changes/prefix_homes.ts";
import {
  confirmedGroupsToForce,
  removeLost,
  uncopiedGroups,
  withAcceptorsRestored,
} from "../../../edge/cluster/recovery/recovery.ts";
import { checkNotPlaced } from "../../../edge/cluster/document/refusals.ts";
import {
  addRegion,
  endRegion,
  removeRegion,
  setRegion,
} from "../../../edge/cluster/changes/regions/changes.ts";
import { addGlobal, removeGlobal } from "../../../edge/cluster/changes/regions/global.ts";
import { planRoles } from "../../../edge/cluster/regions/plan.ts";
import { globalPolicy } from "../../../edge/cluster/document/policy.ts";
import { stepShards } from "../../../edge/cluster/changes/regions/shards.ts";
import { closeGroup, endRemoval, removeGroup } from "../../../edge/cluster/changes/removal.ts";
import { close, closing, open } from "../../../edge/cluster/changes/restoring.ts";
import { addGroups } from "../../../edge/cluster/changes/spanning.ts";
import { fake } from "../../harness/fakes.ts";
import {
  after,
  allUp,
  judged,
  keyMove,
  logMove,
  moving,
  plain,
  roundRobin,
  sharded,
  spanned,
  viewOf,
} from "./documents.ts";
import { founded, withFields } from "./regional.ts";

const inviting = (fields: Partial<Invited> = {}) => invite({ name: "n4", listing: "cj1_x", ...fields });
const adding = (name: string, ...acceptors: string[]) => addGroup(name, { acceptors }, allUp);
const placing = (region: string): Change => (document) =>
  withPlacement(
    document,
    planPlacement(document, { prefix: "c", region, keepHistory: false, homes: [1] }).request,
  );
const group = { name: "d", acceptors: ["n1"] };
const invited = inviting({ region: "syd" })(plain);
const leaving = removeNode("n3")(plain);
const removing = removeGroup("c")(plain);
const committed = after(moving, advanceMove(keyMove, "committed"), advanceBatch(logMove, "committed"));
const switched = switchKeys(keyMove)(committed);
const cancelled = after(moving, cancelMoves("c", "d", "b"), cancelLogMoves({ prefix: "l" }, "b"));
const waitingJob = queueJob({ from: "", to: "m", target: "a" })(moving);
const crowded = {
  ...moving,
  openMoves: Array(openMovesMax).fill(keyMove),
  logMoves: Array(256).fill(logMove),
};
const regional = founded({ fra: 1, iad: 1, sin: 1, syd: 1 }, {
  regions: [{ name: "fra" }, { name: "iad" }, { name: "sin", prefixes: [] }],
  global: { prefixes: ["g/", "h/"] },
});
const withoutIad = removeRegion("iad", { to: "fra" })(regional);
const withoutGlobal = removeGlobal("", {})(regional);
const lost = { ...plain, lostGroups: [{ id: 9, name: "z", until: 0, fenced: [1] }] };

test.each<[string, ClusterDocument, Change]>([
  ["a node's name must consist of", plain, inviting({ name: "n 4" })],
  ['node "n1" already exists', plain, inviting({ name: "n1" })],
  ["n3 is leaving the cluster", leaving, inviting({ name: "n3" })],
  ['"n4:65536" is not an address', plain, inviting({ link: "n4:65536" })],
  ['"n4:4100" is not a URL', plain, inviting({ http: "n4:4100" })],
  ["n1 has the link address", plain, inviting({ link: "n1:4101" })],
  ["n1 has the URL", plain, inviting({ http: "http://n1:4100" })],
  ["this node is no longer a member", plain, announce(9, {})],
  ["fra-1 is the only node", founded({ fra: 1 }), removeNode("fra-1")],
  ['n2 is the only acceptor of group "b"', plain, removeNode("n2")],
  ["a node cannot replace itself", plain, replaceNode("n1", "n1")],
  ["n3 was already removed", leaving, replaceNode("n3", "n1")],
  ['there is no group "d"', plain, setGroup("d", {})],
  ['group "c" is being removed', removing, setGroup("c", {})],
  ['group "a" needs at least one acceptor', plain, setGroup("a", { acceptors: [] })],
  ["a node is named twice", plain, setGroup("a", { acceptors: ["n1", "n1"] })],
  ["q1 must be a whole number from 1 to 3", plain, setGroup("a", { q1: 4, q2: 2 })],
  ["n4 has not joined yet", invited, setGroup("a", { acceptors: ["n4"] })],
  [`region "SYD" would be another than "syd"`, invited, inviting({ name: "n5", region: "SYD" })],
  ["n3 is leaving", leaving, setGroup("a", { acceptors: ["n3"] })],
  ["are fixed, because it spans others", spanned, setGroup("all", { learners: ["n1"] })],
  ['group "d" needs at least one acceptor', plain, adding("d")],
  ["a group's name must consist of", plain, adding("+d", "n1")],
  ["group b already exists with other acceptors", plain, adding("b", "n1")],
  ["n1 cannot vote twice", plain, adding("d", "n1", "n1")],
  ["n1 cannot be reached", plain, addGroup("d", group, new Map())],
  ["all group ids are used up", { ...plain, nextGroup: metaId }, adding("d", "n1")],
  ["together only with cluster.merge", roundRobin(plain), addGroups([group], allUp)],
  ["two groups have the same name", plain, addGroups([group, group], allUp)],
  ["cannot be removed, because group all spans it", spanned, removeGroup("part")],
  ["is the first group", plain, removeGroup("a")],
  ['keys are moving from or to group "b"', moving, removeGroup("b")],
  ['logs are moving from or to group "b"', endMove(keyMove)(moving), removeGroup("b")],
  ["these keys belong to several groups", plain, startMove("a", "n", "c")],
  ["512 moves are not finished yet", crowded, judged(startMove("a", "b", "c"))],
  ["keys can move only with cluster.merge", roundRobin(plain), startMove("a", "b", "c")],
  ["group all spans others, and cannot own keys", spanned, startMove("a", "b", "all")],
  ['the range from "b" to "b" is empty', plain, startMove("b", "b", "c")],
  ["are still moving to group b", moving, startMove("c", "e", "c")],
  ['before "d" are still moving', moving, startJob({ from: "c", to: "e", target: "c" })],
  ["group a has yet to clean up", cancelled, startMove("c", "d", "c")],
  ["has finished copying", committed, cancelMoves("c", "d", "b")],
  ["have already moved", switched, cancelMoves("c", "d", "b")],
  ['no group owns the key "y"', plain, splitKeys("y", "c")],
  ['no group owns all keys from "y"', plain, startJob({ from: "y", to: null, target: "c" })],
  ["group all spans others, and cannot have logs", spanned, startLogMoves({ name: "x" }, [1], "all")],
  ["256 log moves are not finished yet", crowded, judged(startLogMoves({ name: "x" }, [1], "c"))],
  ["logs cannot move from group a to part", spanned, placing("part")],
  ["opens only as a whole", close("backup")(plain), open(["a"], new Map())],
  ['"syd" has not been added. Nothing', regional, setRegion("syd", {})],
  ["has not been added, and has no nodes", regional, setRegion("nrt", {})],
  ["a region cannot be called", regional, addRegion(globalPolicy.name, {}, allUp)],
  ['n4 must join region "syd" first', invited, addRegion("syd", {}, allUp)],
  ['group "global" has the global data', regional, addRegion("syd", { group: "global" }, allUp)],
  ['region "fra" already has the group', regional, addRegion("fra", { group: "iad" }, allUp)],
  ["cannot both move and stay", regional, removeRegion("iad", { to: "fra", keepGroup: true })],
  ['moving from or to region "fra"', withoutIad, removeRegion("fra", { to: "sin" })],
  ['region "iad" is being removed', withoutIad, removeRegion("sin", { to: "iad" })],
  ['"iad" is being removed', withoutIad, setRegion("iad", { replicas: "all" })],
  ["can be kept only with all its keys", regional, removeGlobal("g/", { keepGroup: true })],
  ["global keys or logs are still moving", removeGlobal("g/", {})(regional), removeGlobal("", {})],
  ["need another group to move to", regional, removeGlobal("g/", { to: "global" })],
  ["the group for global data is being removed", withoutGlobal, addGlobal("i/", {}, [], allUp)],
])("refused: %s", (reason, document, change) => {
  expect(() => change(document)).toThrow(reason);
});

// The store writes a new version unless it gets the same object.
test.each<[string, ClusterDocument, Change]>([
  ["announcing what is known", plain, announce(1, { link: "n1:4101" })],
  ["removing a leaving node", leaving, removeNode("n3")],
  ["dismissing a node that has left", plain, dismiss([9])],
  ["ending a drain that has not begun", plain, drainNode("n1", false)],
  ["setting the present learners", plain, setGroup("a", { learners: ["n3", "n2", "n1"] })],
  ["reporting a replica that is not new", plain, markReady(1, 1)],
  ["removing a group again", removing, removeGroup("c")],
  ["acknowledging a removal again", closeGroup(3, 1)(removing), closeGroup(3, 1)],
  ["acknowledging the removal of a group that has reopened", plain, closeGroup(3, 1)],
  ["ending the removal of a group that has reopened", plain, endRemoval(3, true)],
  ["starting a move again", moving, startMove("c", "d", "b")],
  ["moving keys to their owner", plain, startMove("c", "d", "a")],
  ["switching the keys of a cancelled move", cancelled, switchKeys(keyMove)],
  ["switching keys again", switched, switchKeys(keyMove)],
  ["ending a move again", plain, endMove(keyMove)],
  ["failing a committed move", committed, failMove(keyMove, "it differs")],
  ["failing a committed batch", committed, failBatch(logMove, "it differs")],
  ["ending a batch that has advanced", committed, endBatch(logMove, false)],
  ["starting a log move again", moving, startLogMoves({ prefix: "l" }, [1], "b")],
  ["settling the logs of a job that has ended", plain, settleLogs(fake({ id: 1 }), [1])],
  ["ending a region that is not being removed", regional, endRegion("iad")],
  ["ending a region whose keys are moving", withoutIad, endRegion("iad")],
  ["removing a region again", withoutIad, removeRegion("iad", {})],
  ["setting the present policy", regional, setRegion("iad", { survive: "node" })],
  ["removing a region that has no policy", regional, removeRegion("syd", {})],
  ["removing global data that does not exist", plain, removeGlobal("", {})],
  ["cancelling other keys than a job's", waitingJob, cancelMoves("p", "q", "a")],
  ["removing global data again", withoutGlobal, removeGlobal("", {})],
  ["removing a prefix that is not global", regional, removeGlobal("i/", {})],
  ["closing a closed cluster", close("backup")(plain), close("backup")],
  ["opening an open cluster", plain, open(undefined, new Map())],
  ["closing after a give-up that did nothing", plain, closing((same) => same, "backup")],
  ["acknowledging a loss again", lost, markFenced(9, 1)],
  ["settling a loss before all nodes have acknowledged it", lost, settleLoss(9)],
  ["removing lost nodes again", plain, removeLost(["n9"], viewOf(plain, [], { 1: { epoch: 1 } }))],
])("no change: %s", (_, document, change) => {
  expect(change(document)).toBe(document);
});

test.each<[string, unknown]>([
  ["regions must be a list", { name: "fra" }],
  ['has survive = "zone"', [{ name: "fra", survive: "zone" }]],
  ['has replicas = "iad"', [{ name: "fra", replicas: "iad" }]],
])("refused in a file: %s", (reason, regions) => {
  expect(() => founded({ fra: 1 }, fake({ regions }))).toThrow(reason);
});

test("keys that no group of a file owns do not become global", () => {
  const { groups } = founded({ fra: 1 }, { groups: [{ name: "a", keys: [{ to: "b" }] }], global: {} });
  expect(groups[1]!.keys).toEqual([{ from: "global/", to: "global0" }]);
});

test("a drained node becomes the last choice where it was the first, and stays so", () => {
  const order = (...changes: Change[]) => after(plain, ...changes).groups[0]!.acceptors;
  const reordered = setGroup("a", { acceptors: ["n1", "n2", "n3"] });
  expect(order(drainNode("n1", true), drainNode("n1", false))).toEqual([2, 3, 1]);
  expect(order(drainNode("n2", true))).toEqual([1, 2, 3]);
  expect(order(drainNode("n1", true), reordered, drainNode("n1", false))).toEqual([1, 2, 3]);
});

test("a change of learners is undone immediately, and a repeated one keeps its progress", () => {
  const shrink = setGroup("b", { learners: ["n1", "n2"] });
  const begun = after(plain, shrink, markReady(2, 1));
  expect(after(begun, shrink, markReady(2, 1), markReady(2, 3))).toBe(begun);
  expect(setGroup("b", { learners: ["n1", "n2", "n3"] })(begun).groups[1]).toEqual(plain.groups[1]!);
});

test("an empty region needs no successor, and its group is removed only with it", () => {
  expect(removeRegion("sin", {})(regional).groups[2]!.closed).toEqual([]);
  expect(() => checkNotPlaced(regional, regional.groups[2]!, "remove")).toThrow(
    /try: carillon regions remove sin$/,
  );
});

test("a successor replicates only what its predecessor did", () => {
  const document = withGroupReplaced(plain, { ...plain.groups[1]!, learners: [2] });
  expect(replaceNode("n3", "n1")(document).groups[1]).toBe(document.groups[1]!);
});

test("a recovery gives no new epoch to a group that it does not affect", () => {
  const view = viewOf(plain, [3], { 1: { epoch: 1 } });
  for (const { groups } of [withAcceptorsRestored(plain, view), removeLost(["n3"], view)(plain)]) {
    expect(groups.slice(0, 2).map(({ epoch }) => epoch?.number)).toEqual([2, undefined]);
  }
});

test("the logs of a job follow only its own keys", () => {
  const logs = { ...logMove, selection: { prefix: "c" }, withKeys: true, job: 1 } as const;
  expect([1, 2].map((job) => follows(logs, { ...keyMove, job }))).toEqual([true, false]);
});

test("a group that cannot vote in three regions gets one remote copy, and no second", () => {
  const policy = { name: "fra", survive: "region", replicas: "home" } as const;
  const nodes = ["fra", "iad", "sin"].map((region, at) => ({ id: at + 1, region, isDrained: at > 0 }));
  for (const learners of [[1], [1, 2]]) {
    expect(planRoles(policy, { nodes, declared: ["fra"], current: { acceptors: [1], learners } }))
      .toEqual({ acceptors: [1], learners: [1, 2] });
  }
});

test("a spanning group opens without a position of its own", () => {
  expect(after(spanned, close("backup", ["all"]), open(["all"], new Map()))).toEqual(spanned);
});

test.each(["m", "x"])(
  "a job up to %p waits for keys that are leaving its target, and fetches them back",
  (to) => {
    const waiting = after(moving, queueJob({ from: "", to, target: "a" }), advanceJobs);
    expect(movesOf(waiting)).toEqual([keyMove]);
    const next = after(
      waiting,
      advanceMove(keyMove, "committed"),
      switchKeys(keyMove),
      endMove(keyMove),
      advanceJobs,
    );
    expect(movesOf(next)[0]).toMatchObject({ from: "c", to: "d", source: 2, target: 1 });
  },
);

test("a job does not end while its logs are leaving its target", () => {
  const job = { id: 1, from: "l", to: "m", target: 1, logs: "l", started: 0, ranges: 0 };
  expect(settleLogs(job, [1])({ ...moving, moveJobs: [job] }).moveJobs).toEqual([job]);
  expect(settleLogs(job, [1])({ ...plain, moveJobs: [job] }).moveJobs).toEqual([]);
});

test("a new log follows its key, unless it cannot move or other moves are in the way", () => {
  const follow = (document: ClusterDocument, home: number) =>
    withLogAtKey({ ...document, moveJobsStarted: 1 }, "l", home);
  expect(follow(plain, 2)!.logMoves).toMatchObject([{ selection: { name: "l" }, source: 2, target: 1 }]);
  expect(follow(spanned, 4)!.logMoves).toBeUndefined();
  expect(follow(moving, 2)).toBeNull();
  expect(withLogAtKey(plain, "l", 2)).toBe(plain);
});

test("no range is added once the bounds have reached their total length", () => {
  expect(() => checkRoom(plain, moving, { bytesMax: 1 << 20, boundsSize: 15_999_999 })).toThrow(
    "16000003 characters",
  );
});

test("an invitation of a newer release asks for that release", () => {
  expect(() => parseInvitation(formatInvitation(invited, "n4", "token", 99))).toThrow("runs a newer version");
  expect(parseInvitation(formatInvitation(invited, "n4", "token", 2)).self).toBe("n4");
});

test("a shard whose region has no nodes left is given up to the survivor's", () => {
  const document = founded({ fra: 1, iad: 1 }, { regions: [{ name: "fra" }, { name: "iad", shards: 1 }] });
  const survivor = { self: 1, now: 0, incarnations: new Map([[1, 1]]) };
  expect(giveUpGroups([2], survivor, dismiss([2]))(document).groups[1]).toMatchObject({
    id: 3,
    acceptors: [1],
  });
});

test("a recovery must name the nodes that have lost their disks", async () => {
  const view = viewOf(plain, [], { 2: { missing: [2], fullest: 1, frontier: start } });
  const situation = { topology: plain, view, invited: [], emptied: { nodes: ["n2"], groups: [] } };
  const force = (...names: string[]) =>
    confirmedGroupsToForce(1, names, () => situation, () => Promise.resolve());
  await expect(force()).rejects.toThrow("the data of n2 is lost too");
  expect(await force("n2")).toEqual([2]);
});

test("a group that an emptied node has fetched again is not given up", () => {
  expect(uncopiedGroups(plain, ["n1", "n2", "n3"], { nodes: ["n1"], groups: ["b"] })).toMatchObject([{
    name: "b",
  }]);
});

test("a new replica of a group without a quorum can be withdrawn only while an old one is up", () => {
  const document = withGroupReplaced(plain, {
    ...plain.groups[1]!,
    learners: [1, 2],
    next: { learners: [1, 2, 3], ready: [] },
  });
  const view = viewOf(document, [], { 2: { missing: [2], fullest: 3 } });
  const withdraw = judged(setGroup("b", { learners: ["n1", "n2"] }), { view });
  expect(withdraw(document, [2]).groups[1]!.next).toBeUndefined();
  expect(() => withdraw(document, [1, 2])).toThrow("may need its copy on n3");
});

test("a shard is not emptied while the queue of jobs is full", () => {
  const jobs = Array(moveJobsMax).fill({ id: 1, from: "a", to: "b", target: 1, started: 0, ranges: 0 });
  const document = { ...withFields(sharded, { shards: 1, emptying: 2 }), moveJobs: jobs };
  const step = judged((now) => stepShards(now, now.regions![0]!, [], allUp), { actor: "automatic" });
  expect(() => step(document)).toThrow("1024 moves are in progress");
});

test("only a region with local reads needs what leases need", () => {
  const check = (next: ClusterDocument) => judged(() => next)(document);
  const document = roundRobin(founded({ fra: 1 }, { regions: [{ name: "fra" }] }));
  expect(check(document)).toBe(document);
  expect(() => check(withFields(document, { localReads: "home" }))).toThrow("local reads need cluster.merge");
});

test("no change may remove a shard that is in use", () => {
  const closed = (at: number) => withGroupReplaced(sharded, { ...sharded.groups[at]!, closed: [] });
  assertChange(sharded, closed(1));
  for (const wrong of [closed(0), withFields(closed(1), { emptying: 2 })]) {
    expect(() => assertChange(sharded, wrong)).toThrow("would be removed while it is in use");
  }
});
