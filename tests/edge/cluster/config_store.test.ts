/** A node follows the stored cluster configuration. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../../core/topology.ts";
import { drainNode } from "../../../edge/cluster/changes/membership.ts";
import { ClusterControl } from "../../../edge/cluster/control.ts";
import { documentKey, initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { ConfigStore } from "../../../edge/cluster/store/config_store.ts";
import { open } from "../../../mod.ts";
import { until } from "../../harness/until.ts";

test("a change that could not be saved is adopted again, and the failure is logged once", async () => {
  await using node = await open({ http: false });
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
  await node.kv.put(documentKey, { json: { ...initialDocument(topology, {}), version: 1 } });
  const said: string[] = [];
  let tries = 0;
  const configStore = new ConfigStore({
    kv: node.kv,
    topology,
    saved: null,
    keys: () => ({}),
    view: () => expect.unreachable(),
    adopt: () => ++tries < 3 ? Promise.reject(new Error("no space left")) : Promise.resolve(),
    after: (_, callback) => {
      const timer = setTimeout(callback);
      return () => clearTimeout(timer);
    },
    log: (sentence) => said.push(sentence),
  });
  configStore.start();
  await until("it is adopted", () => tries === 3, 5_000);
  configStore.close();
  expect(said).toEqual([expect.stringContaining("no space left")]);
});

test("a node shows a change that was made through it, even before its watch has delivered it", async () => {
  await using node = await open({ http: false });
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }));
  const unused = () => expect.unreachable();
  const view = () => ({ groups: [], subscriptions: [], peers: [], incarnation: 1, isDuplicate: false });
  const parts = { topology, keys: () => ({}), view };
  // It is not started, so it watches nothing.
  const configStore = new ConfigStore({
    ...parts,
    kv: node.kv,
    saved: null,
    adopt: unused,
    after: unused,
    log: unused,
  });
  const control = new ClusterControl({
    context: undefined as never,
    check: null!,
    restores: null!,
    reports: null!,
    stops: null!,
    after: runtime.clock.after,
    ...parts,
    configStore,
    self: 1,
    force: unused,
    logsIn: unused,
    newToken: unused,
  });

  await control.change(drainNode("n2", true), true);
  expect(control.config().version).toBe(0);
  const answered = await control.change(drainNode("n2", true), false);
  expect(answered.version).toBe(1);
  expect(control.config()).toEqual(answered);
});

test("a node that has refetched only the beginning of the log keeps its peers", async () => {
  await using node = await open({ http: false });
  const of = (...names: string[]) => withMeta(parseTopology({ nodes: names.map((name) => ({ name })) }));
  const adopted: number[] = [];
  const unused = () => expect.unreachable();
  const configStore = new ConfigStore({
    kv: node.kv,
    topology: of("n1", "n2", "n3"),
    saved: null,
    keys: unused,
    view: unused,
    adopt: ({ version }) => Promise.resolve(void adopted.push(version)),
    after: unused,
    log: unused,
  });
  for (const [version, topology] of [[1, of("n1")], [2, of("n1", "n2")]] as const) {
    await node.kv.put(documentKey, { json: { ...initialDocument(topology, {}), version } });
    await configStore.catchUp(1, "local");
  }
  expect(adopted).toEqual([2]);
});
