/** Messages that arrive after the ballot, the epoch or the process that they belong to, and fetches across a new ballot. */
import { expect, spyOn, test } from "bun:test";
import { Acceptor } from "../../core/group/acceptor.ts";
import { CatchUp } from "../../core/group/catchup.ts";
import type { NodeId } from "../../core/ids.ts";
import type { CoreEnv } from "../harness/core_env.ts";
import { reaching } from "../harness/marks.ts";
import { deliveredAt, isolate, order, startCores, tickUntil } from "./kit.ts";

const acceptors = ["n1", "n2", "n3"];
const groups = [{ name: "g", acceptors }];

/** n2 responds as if n4 had asked for its missing entries. */
function fetchForN4(env: CoreEnv): void {
  const from = env.view(4, 1)!.decided + 1;
  env.input(2, { kind: "receive", from: 4, message: { kind: "fetch", group: 1, from, bytesMax: 1 << 20 } });
}

/** n1 proposes an epoch of the first group in which this node alone votes. */
function proposeEpoch(env: CoreEnv, acceptor: NodeId): void {
  const [founders, ...others] = env.topology.groups;
  const quorums = { acceptors: [acceptor], q1: 1, q2: 1 };
  const group = { ...founders!, ...quorums, founders: founders!, epoch: { number: 1, ...quorums } };
  env.input(1, { kind: "configure", topology: { ...env.topology, groups: [group, ...others] } });
  expect(env.view(1, 1)!.suffix.at(-1)!.kind).toBe("epoch");
}

test(
  "a fetched chunk is compared with the log again once its first entries have installed a ballot",
  reaching(["catch-up: a decision installs a buffered ballot"], () => {
    const env = startCores(4, { groups });
    env.propose(1, 1, "a");
    env.deliver(({ to, message }) => to !== 4 || message.kind === "accept");
    env.drop(() => true);
    env.input(1, { kind: "handover", group: 1, to: 2 });
    env.deliver();
    fetchForN4(env);
    env.deliver();
    expect(env.view(4, 1)!.decided).toBe(env.view(2, 1)!.last);
    expect(deliveredAt(env, 4)).toEqual(["a"]);
  }),
);

test("a node that gets an empty chunk fetches again", () => {
  const env = startCores(3);
  isolate(env, 3);
  order(env, 1, 1, ["a"]);
  const { onEntries } = CatchUp.prototype;
  using chunks = spyOn(CatchUp.prototype, "onEntries").mockImplementationOnce(
    function (this: CatchUp, from, message) {
      onEntries.call(this, from, { ...message, entries: [] });
    },
  );
  env.mend();
  tickUntil(env, () => chunks.mock.calls.length > 1);
  expect(deliveredAt(env, 3)).toEqual(["a"]);
});

test(
  "an undecided ballot that is longer than a chunk is fetched to its end",
  reaching(["catch-up: a fetch continues after buffered entries"], () => {
    const env = startCores(3, {}, { fetchBytes: 1, gatherMs: 0 });
    for (const text of "abcd") env.propose(1, 1, text);
    env.deliver(({ to, message }) => to === 2 && message.kind === "accept");
    env.drop(() => true);
    env.input(1, { kind: "handover", group: 1, to: 2 });
    env.crash(1);
    using _ = spyOn(Acceptor.prototype, "onAccept").mockImplementation(() => {});
    tickUntil(env, () => env.view(3, 1)!.slots === 4 && env.view(3, 1)!.decided === env.view(3, 1)!.last);
    expect(deliveredAt(env, 3)).toEqual([..."abcd"]);
  }),
);

test(
  "a dead node's proposal goes round a ring without a coordinator only once",
  reaching(["ring: a proposal has found no coordinator"], () => {
    const env = startCores(4, { groups: [{ name: "g", acceptors, shape: "ring" }] });
    env.propose(2, 1, "a");
    const { from, to, message } = env.flight[0]!;
    env.drop(() => true);
    for (const id of [1, 2]) env.crash(id);
    const suspects = (id: NodeId) =>
      env.nodes.get(id)!.core!.view().peers.filter(({ suspected }) => suspected);
    tickUntil(env, () => suspects(3).length === 2 && suspects(4).length === 2);
    env.input(to, { kind: "receive", from, message });
    env.deliver();
    expect(env.flight).toEqual([]);
  }),
);

test("the answers to a read of an earlier process confirm no read", () => {
  const env = startCores(3);
  env.confirm(3, [1]);
  env.deliver(({ message }) => message.kind === "ask");
  const answers = env.flight.filter(({ message }) => message.kind === "answer");
  expect(answers).toHaveLength(2);
  env.crash(3);
  env.start(3);
  order(env, 3, 1, ["a"]);
  isolate(env, 3);
  order(env, 1, 1, ["missed"]);
  env.confirm(3, [1]);
  for (const { from, message } of answers) env.input(3, { kind: "receive", from, message });
  expect(env.take()).not.toContain("n3 confirms read 2");
});

test(
  "the rest of a chunk is ignored once its first entry has ended the epoch",
  reaching(["epoch: ended in the middle of a chunk"], () => {
    const env = startCores(4, { groups });
    proposeEpoch(env, 3);
    env.deliver(({ to, message }) => to === 2 && message.kind === "accept");
    env.drop(() => true);
    // The new ballot has the undecided epoch, and then its own start.
    env.input(1, { kind: "handover", group: 1, to: 2 });
    env.deliver(undefined, () => env.view(2, 1)!.coordinates !== 0);
    fetchForN4(env);
    env.drop(({ to, message }) => to === 4 && message.kind === "accept" && message.entry.kind === "epoch");
    env.deliver(({ to, message }) => to !== 3 && (message.kind === "accept" || message.kind === "vote"));
    env.deliver(({ message }) => message.kind === "entries");
    const { epoch, suffix } = env.view(4, 1)!;
    expect([epoch, suffix.at(-1)!.kind]).toEqual([1, "epoch"]);
  }),
);

test("a read waits for the writes of the last epoch, although the new acceptor lacks them", () => {
  const env = startCores(4, { groups: [...groups, { name: "idle", acceptors }] });
  order(env, 1, 1, ["old"]);
  tickUntil(env, () => env.nodes.get(4)!.core!.view().subscriptions[0]!.lag === 0);
  for (const from of [1, 2]) env.cut(from, 3);
  // Its timestamp is ahead, so the merge waits for the idle group.
  env.follow(1, 50);
  env.propose(1, 1, "new");
  proposeEpoch(env, 3);
  env.deliver();
  expect([env.view(3, 1)!.epoch, env.view(4, 1)!.epoch, deliveredAt(env, 4)]).toEqual([0, 1, ["old"]]);
  env.confirm(4, [1]);
  env.deliver();
  env.mend();
  const events: string[] = [];
  tickUntil(
    env,
    () => events.push(...env.take().filter((line) => /^n4 (delivers|confirms)/.test(line))) === 2,
  );
  expect(events).toEqual(['n4 delivers g1 "new"', "n4 confirms read 1"]);
});
