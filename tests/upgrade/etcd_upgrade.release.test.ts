/** etcd clients keep writing and watching while a cluster of 0.1.2 is upgraded with all nodes stopped. */
import { expect } from "bun:test";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { Client, span, text } from "../edge/protocols/facades/etcd/kit.ts";
import { startCluster } from "../edge/protocols/facades/etcd/programs.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { elapse, until } from "../harness/until.ts";
import { patientMs, reachesLevel, restart, testMs } from "./kit.ts";

needsRelease("3731bca9")(
  "revisions rise throughout, watches miss nothing, and then revisions count",
  async () => {
    await using older = await OlderRelease.of("3731bca9");
    await using cluster = await startCluster({ command: older.command, durability: "async" });
    await reachesLevel(cluster.nodes[0]!, 2);
    const clientAt = (turn: number): Client => new Client(`http://${cluster.endpoints[turn % 3]}`);
    using first = clientAt(0);
    const lease = await first.grant(600);
    const began = await first.put("k", "began", { lease });
    let isRunning = true;

    const acknowledged: (readonly [revision: number, value: string])[] = [];
    const write = async (): Promise<void> => {
      for (let turn = 0; isRunning; turn++) {
        using etcd = clientAt(turn);
        await etcd.put("k", String(turn), { lease }).then(
          (revision) => acknowledged.push([revision, String(turn)]),
          () => {},
        );
        await elapse(20, "the pace of the load");
      }
    };
    const follow = async (turn: number) => {
      const events: { readonly revision: number; readonly value: string; readonly version: number }[] = [];
      for (let revision = began; events.at(-1)?.value !== "last"; turn++) {
        using etcd = clientAt(turn);
        const watch = etcd.watch().send({ create_request: { ...span("k"), start_revision: revision + 1 } });
        let isOpen = true;
        void watch.status.then(() => isOpen = false);
        while (isOpen && events.at(-1)?.value !== "last") {
          await elapse(50, "the pace of the watcher");
          for (const { header, canceled, events: some } of watch.received.splice(0)) {
            expect(canceled).toBe(false);
            revision = header!.revision;
            for (const { kv } of some) {
              events.push({
                revision: kv!.mod_revision,
                value: text(kv!.value),
                version: kv!.version,
              });
            }
          }
        }
      }
      return events;
    };
    const [writing, following] = [write(), Promise.all([0, 1, 2].map(follow))];
    const progress = (): Promise<unknown> => {
      const wanted = acknowledged.length + 10;
      return Promise.race([following, until("more writes", () => acknowledged.length >= wanted, patientMs)]);
    };
    try {
      await progress();
      await restart(cluster.nodes);
      for (const node of cluster.nodes) await reachesLevel(node, currentLevel);
      await progress();
    } finally {
      isRunning = false;
    }
    await writing;
    using etcd = clientAt(0);
    const [before, last] = [await etcd.put("k", "", { lease }), await etcd.put("k", "last", { lease })];
    expect(last).toBe(before + 1);

    const [events, ...others] = await following;
    for (const other of others) expect(other).toEqual(events!);
    expect(events!.map(({ version }) => version)).toEqual(events!.map((_, at) => at + 2));
    expect(events!.filter(({ revision }, at) => revision <= (events![at - 1]?.revision ?? began))).toEqual(
      [],
    );
    const values = new Map(events!.map(({ revision, value }) => [revision, value]));
    expect(acknowledged.filter(([revision, value]) => values.get(revision) !== value)).toEqual([]);
    expect(await etcd.get("k")).toMatchObject({ create_revision: began, lease });
    await etcd.call("Lease/LeaseRevoke", { ID: lease });
    expect(await etcd.get("k")).toBeUndefined();
  },
  testMs,
);
