/** The load of the scaling experiments reports what the cluster did not carry. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { regionalLayout } from "../../bench/evaluation/scaling/layouts.ts";
import { drive, type Site } from "../../bench/evaluation/scaling/load.ts";

test("a write that times out counts as failed, and does not end the experiment", async () => {
  const append = () => Promise.reject(new CarillonError("timeout", "late", { outcome: "unknown" }));
  const site: Site = {
    layout: regionalLayout(1, "ts"),
    clients: [{ log: () => ({ append }) }] as never,
    sleep: () => Promise.resolve(),
    time: (act) => act().then(() => 1),
  };
  const load = { perSecond: 32, crossPercent: 0 };
  expect((await drive(site, load, { leadMs: 0, measureMs: 1_000 }, () => () => null)).failed).toBe(32);
});

test("a load is not carried if its cross-region commands pile up, although they are few", async () => {
  const measured = Promise.withResolvers();
  const txn = { put: () => txn, commit: () => measured.promise };
  const client = { log: () => ({ append: () => Promise.resolve() }), txn: () => txn };
  const site: Site = {
    layout: regionalLayout(2, "ts"),
    clients: [client, client] as never,
    // A microtask stands for a millisecond.
    async sleep(ms) {
      for (let turn = 0; turn < ms; turn++) await null;
    },
    time: (act) => act().then(() => 1),
  };
  const load = { perSecond: 32_000, crossPercent: 10 };
  expect((await drive(site, load, { leadMs: 0, measureMs: 100 }, () => measured.resolve)).carried).toBe(0);
});
