/** The check and the repair, when groups are silent or change meanwhile. The groups' responses are scripted. */
import { expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { start } from "../../../core/position.ts";
import { ClusterCheck } from "../../../edge/cluster/check/check.ts";
import { configuration } from "../../../edge/cluster/check/configuration.ts";
import type { Invariant, Pass } from "../../../edge/cluster/check/invariant.ts";
import { invariants } from "../../../edge/cluster/check/invariants.ts";
import { keyOwnership } from "../../../edge/cluster/check/key_ownership.ts";
import { surveyKeys } from "../../../edge/cluster/check/key_survey.ts";
import { logOwnership } from "../../../edge/cluster/check/log_ownership.ts";
import { surveyLogs } from "../../../edge/cluster/check/log_survey.ts";
import { oneHistory } from "../../../edge/cluster/check/one_history.ts";
import { parked } from "../../../edge/cluster/check/parked.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import { RestoreSteps } from "../../../edge/cluster/controllers/restore_steps.ts";
import { affectedCall, undecidedCall } from "../../../services/losses/decisions.ts";
import { storedName } from "../../../services/machines/log/command.ts";
import type { HeldLog } from "../../../services/move/logs/holdings.ts";
import { logsPerStep } from "../../../services/call/pacing/stepwise.ts";
import { failure } from "../../harness/failure.ts";
import { fake } from "../../harness/fakes.ts";
import { moving, plain, roundRobin, Store, viewOf } from "./documents.ts";

/** By the name of a peer call. A group that returns null is silent. */
type Responses = Record<string, (group: number) => unknown>;

function passWith(
  responses: Responses,
  document = plain,
  configStore: object | null = new Store(document),
): Pass {
  const ask = async ({ name }: { name: string }, group: number) => await responses[name]!(group);
  const context = {
    replicas: { kvs: new Map(), catalogs: new Map(), firstGroup: 1 },
    orderer: { topology: document },
    upgraded: { supports: () => true },
    peers: { call: (call: { name: string }, groups: number[]) => ask(call, groups[0]!) },
  };
  return fake({
    document,
    configStore,
    context,
    ask,
    askAll: () => new Map(),
    skip() {},
    view: () => viewOf(document),
  });
}

/** The catalog lists the log `l` in `home`. Groups have it as `copies` says. */
function logs(home: number, copies: Record<number, Partial<HeldLog> | null>): Responses {
  const held = { name: "l", data: "live", moves: 0, next: 1, isDeleted: false };
  return {
    "check.catalog": () => [{ name: "l", home, retention: null, generations: 0 }],
    "check.logs": (group) => group in copies ? copies[group] && [{ ...held, ...copies[group] }] : [],
  };
}

const repairLog = (pass: Pass) => Array.fromAsync(logOwnership.repair(pass, [fake({ subject: "l" })]));

test.each<[string, Responses, ClusterDocument, string[]]>([
  ["is in its home", logs(1, { 1: {} }), plain, []],
  ["has a second copy", logs(1, { 1: {}, 2: {} }), plain, ["misplaced"]],
  ["is moving", logs(1, { 1: { batch: 1 }, 2: { batch: 1 } }), moving, []],
  ["has a silent home", logs(1, { 1: null, 2: {} }), plain, []],
  ["may be leaving a silent home", logs(1, { 1: null, 2: { name: storedName("l", 1) } }), moving, []],
  ["is listed in a removed group", logs(9, {}), plain, ["homeless"]],
  ["is in a silent catalog", { ...logs(1, { 2: {} }), "check.catalog": () => null }, plain, []],
])("the disputes about a log that %s", async (_, responses, document, kinds) => {
  const { disputes } = await surveyLogs(passWith(responses, document));
  expect<string[]>(disputes.map(({ kind }) => kind)).toEqual(kinds);
});

test("many logs are compared in several ticks", async () => {
  const names = Array.from({ length: 2 * logsPerStep }, (_, n) => `l${n}`);
  const pass = passWith({
    "check.catalog": () => names.slice(1).map((name) => ({ name, home: 1, retention: null, generations: 2 })),
    "check.logs": (group) =>
      group !== 1 ? [] : names.map((name) => ({
        name: storedName(name, 2),
        data: "live",
        moves: 0,
        next: 1,
        isDeleted: false,
      })),
  });
  let ticks = 0;
  Object.assign(pass.context, { after: (_: number, tick: () => void) => void (ticks++, tick()) });
  expect((await surveyLogs(pass)).disputes).toMatchObject([{ kind: "unlisted", copy: { name: "l0~2" } }]);
  expect(ticks).toBe(6);
});

test("no log is repaired once a log move has begun, or the catalog has moved", async () => {
  const homeless = (kind: string) => ({ ...logs(9, {}), order: () => ({ result: { kind } }) });
  expect(await repairLog(passWith(homeless("found")))).toEqual([
    'The catalog no longer lists log "l", which no group has',
  ]);
  expect((await failure(repairLog(passWith(homeless("found"), plain, new Store(moving))))).code).toBe(
    "in-progress",
  );
  expect((await failure(repairLog(passWith(homeless("moved"))))).code).toBe("in-progress");
});

test("a stray copy that is longer than the log is set aside, under an unused name", async () => {
  let orders = 0;
  const [sentence] = await repairLog(passWith({
    ...logs(1, { 1: { moves: 1 }, 2: { next: 2 } }),
    "check.catalog": () => [{ name: "l", home: 1, generations: 0, moved: { count: 1, origin: 2 } }],
    "check.record": (group) => group === 1 ? null : "a position",
    "repair.log": () => null,
    order: () => ({ result: { kind: "found", created: ++orders > 1, generation: 0 } }),
  }));
  expect(sentence).toBe('Group b had other records of log "l", which are now in log "l.recovered-2"');
});

test("keys are not repaired where they cannot move", async () => {
  for (const pass of [passWith({}, roundRobin(plain)), passWith({}, plain, null)]) {
    expect(await Array.fromAsync(keyOwnership.repair(pass, []))).toEqual([]);
  }
});

test("stray keys count as needed if their way to the owner leads through a silent group", async () => {
  const arrival = { from: "", to: "m", source: 3, at: { ...start, major: 5 } };
  const { disputes } = await surveyKeys(passWith({
    "check.key-moves": (group) =>
      group === 3 ? null : { moving: [], over: [], arrivals: group === 1 ? [arrival] : [] },
    "check.keys": (group) => group === 3 ? null : [0],
  }));
  expect(disputes).toMatchObject([{ owner: 1, sources: [{ group: 2, after: start }], allows: "delete" }]);
});

test("an outdated configuration is not overwritten if it has changed since the check", async () => {
  for (const [version, sentences] of [[0, 1], [1, 0]] as const) {
    const store = { read: () => ({ document: { ...plain, version } }), overwrite: () => true };
    const pass = passWith({ "check.configuration": () => ({ ...plain, version: 5 }) }, plain, store);
    expect(await Array.fromAsync(configuration.repair(pass, []))).toHaveLength(sentences);
  }
});

test.each([
  ["have been decided since the check", [], []],
  ["are in a group that falls silent", [{ name: "c", participants: [1, 99] }], null],
])("parked commands are not aborted if they %s", async (_, undecided, affected) => {
  const pass = passWith({ [undecidedCall.name]: () => undecided, [affectedCall.name]: () => affected });
  expect(await Array.fromAsync(parked.repair(pass, [fake({ group: 1 })]))).toEqual([]);
});

test("the check ignores a node that does not respond, but not a bug", async () => {
  const throwing = (error: Error) =>
    passWith({
      "check.configuration": () => Promise.reject(error),
      "check.histories": () => Promise.reject(error),
    });
  for (const { inspect } of [configuration, oneHistory]) {
    expect(await inspect(throwing(new CarillonError("timeout", "Cannot call")))).toEqual([]);
    await expect(inspect(throwing(new TypeError("a bug")))).rejects.toThrow("a bug");
  }
});

/** Runs a repair in which each of `failing` always finds a violation, and is repaired by `mend`. */
async function repairWith(
  failing: readonly Invariant[],
  mend: (invariant: Invariant, pass: Pass) => unknown,
  peers = {},
) {
  using spies = new DisposableStack();
  for (const invariant of invariants) {
    const found = failing.includes(invariant) ? [{ kind: "kind", group: 1, message: "wrong" }] : [];
    spies.use(spyOn(invariant, "inspect").mockResolvedValue(found));
    spies.use(
      spyOn(invariant, "repair").mockImplementation(async function* (pass) {
        await mend(invariant, pass);
        yield* [];
      }),
    );
  }
  const context = {
    after: (_: number, callback: () => void) => callback(),
    peers: { handle() {}, ...peers },
  };
  return await new ClusterCheck(fake({ services: { context }, configStore: null, topology: plain })).repair();
}

test("nothing else is repaired beside a split or an outdated configuration, and a futile repair is not repeated", async () => {
  for (const first of [oneHistory, configuration, logOwnership]) {
    const tried: Invariant[] = [];
    await repairWith([first, logOwnership], (invariant) => tried.push(invariant));
    expect(tried).toEqual([first]);
  }
});

test("a repair that fails does not prevent the next, unless it is a bug", async () => {
  for (
    const [error, message, repairs] of [
      [new CarillonError("timeout", "Cannot call"), /safe to repeat/, 2],
      [new TypeError("a bug"), /^a bug$/, 1],
    ] as const
  ) {
    let tries = 0;
    await expect(repairWith([keyOwnership, logOwnership], () => ++tries && Promise.reject(error))).rejects
      .toThrow(message);
    expect(tries).toBe(repairs);
  }
});

test("a healthy cluster is checked in one pass", async () => {
  using spies = new DisposableStack();
  const inspections = invariants.map((invariant) =>
    spies.use(spyOn(invariant, "inspect").mockResolvedValue([]))
  );
  const context = { after: (_: number, callback: () => void) => callback(), peers: { handle() {} } };
  await new ClusterCheck(fake({ services: { context }, configStore: null, topology: plain })).check();
  for (const inspect of inspections) expect(inspect).toHaveBeenCalledTimes(1);
});

test("a silent group is asked once, and a node that closes does not call it silent", async () => {
  let calls = 0;
  const askTwice = (code: "timeout" | "closed") =>
    repairWith(
      [parked],
      async (_, { ask }) => [await ask(undecidedCall, 1, null), await ask(undecidedCall, 1, null)],
      {
        call: () => ++calls && Promise.reject(new CarillonError(code, "Cannot call")),
      },
    );
  await askTwice("timeout");
  expect(calls).toBe(1);
  expect((await failure(askTwice("closed"))).code).toBe("closed");
});

test("no keys are repaired once a key move has begun", async () => {
  const responses = {
    "check.key-moves": () => ({ moving: [], over: [], arrivals: [], lastMove: 0 }),
    "check.keys": () => [],
  };
  const repair = keyOwnership.repair(passWith(responses, plain, new Store(moving)), []);
  expect((await failure(Array.fromAsync(repair))).code).toBe("in-progress");
});

test("a restore opens without a node that does not respond, but not after a bug", async () => {
  const adopted = (error: Error) =>
    new RestoreSteps(fake(passWith({ "restore.adopted": () => Promise.reject(error) })), () => viewOf(plain))
      .untilAdopted(fake(plain));
  await adopted(new CarillonError("timeout", "Cannot call"));
  await expect(adopted(new TypeError("a bug"))).rejects.toThrow("a bug");
});
