/**
 * A browser follows a log and a watch through a proxy while all three nodes are restarted, one after another.
 */
import { expect } from "bun:test";
import { CarillonError, open } from "../../mod.ts";
import { elapse, until } from "../harness/until.ts";
import { needs } from "../harness/prerequisite.ts";
import { chromium, Page } from "./browser.ts";
import { nginx, Proxy, startCluster } from "./nginx.ts";

const throughProxy = needs("nginx and Chromium", nginx !== null && chromium !== null);

const html = `<!doctype html><script>
  const seen = { records: [], changes: [], breaks: 0, closed: 0 };
  const log = new EventSource("/v1/logs/orders/records");
  log.addEventListener("record", ({ data }) => seen.records.push(JSON.parse(data).text));
  const watch = new EventSource("/v1/watch?prefix=public/");
  watch.addEventListener("put", ({ data }) => seen.changes.push(JSON.parse(data).text));
  for (const source of [log, watch]) source.onerror = () => source.readyState === EventSource.CLOSED ? seen.closed++ : seen.breaks++;
</script>`;

interface Seen {
  readonly records: readonly string[];
  readonly changes: readonly string[];
  /** Connections that ended, and sources that gave up. */
  readonly breaks: number;
  readonly closed: number;
}

/** Retries a write that has an idempotency key: a busy machine may need longer than one timeout. */
async function surely(write: () => Promise<unknown>): Promise<void> {
  for (;;) {
    try {
      return void await write();
    } catch (error) {
      if (!(error instanceof CarillonError) || !error.retryable) throw error;
    }
  }
}

throughProxy("an EventSource receives every event exactly once during a rolling restart", async () => {
  await using cluster = await startCluster();
  await using client = await open(cluster.nodes.map(({ url }) => url));
  await client.log("orders").create();
  await using proxy = await Proxy.start(cluster, html, { resumesWatches: true });
  await using page = await Page.open(proxy.url);
  await until(
    "both sources are open",
    () => page.value<boolean>("log.readyState === 1 && watch.readyState === 1"),
  );

  const written: string[] = [];
  let restarting = true;
  const writing = (async () => {
    while (restarting) {
      const text = String(written.length);
      await surely(() => client.log("orders").append(text, { idempotencyKey: `record ${text}` }));
      await surely(() =>
        client.kv.put(`public/${written.length % 3}`, text, { idempotencyKey: `change ${text}` })
      );
      written.push(text);
      await elapse(10, "load pacing");
    }
  })();
  for (const node of cluster.nodes) {
    node.signal("SIGTERM");
    await node.exited();
    node.start();
    await node.ready();
  }
  restarting = false;
  await writing;

  const seen = (): Promise<Seen> => page.value<Seen>("seen");
  await until("the page has all events", async () => {
    const { records, changes } = await seen();
    return records.length >= written.length && changes.length >= written.length;
  });
  const { records, changes, breaks, closed } = await seen();
  expect(written.length).toBeGreaterThan(10);
  expect([records, changes]).toEqual([written, written]);
  // Each was connected to some node, and every node has been stopped.
  expect(breaks).toBeGreaterThanOrEqual(2);
  expect(closed).toBe(0);
}, 90_000);
