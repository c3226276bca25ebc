/** Queues in the backups that earlier releases have stored. */
import { expect } from "bun:test";
import { BlockWriter, readBlocks } from "../../edge/backups/file/blocks.ts";
import { witness } from "../../edge/backups/file/legacy/carriers.ts";
import { joined } from "../../edge/util/text.ts";
import { fra, twoSites } from "../edge/cluster/two_sites.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { drain, queue, saved } from "./queues.ts";

onVirtualTime();

slow.test("a backup that does not tell what its consumers need brings back their trimmed jobs", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create(queue);
  await log.appendAll(["a", "b", "c"]);
  const file = await saved(cluster);
  const writer = new BlockWriter();
  const blocks = await Array.fromAsync(readBlocks(Bun.file(file).stream(), "backup"));
  const withoutNeeded = (item: unknown): object =>
    Object.fromEntries(Object.entries(item!).filter(([name]) => name !== "needed"));
  await Bun.write(
    file,
    joined(blocks.map(({ kind, items }) => writer.block(kind, items.map(withoutNeeded)))),
  );
  await drain(log);
  await until("retention has passed the jobs", async () => (await log.info()).first === 2);
  expect(await cluster.carillon(fra, ["backup", "restore", file, "--existing", "replace"])).toMatchObject({
    code: 0,
  });
  expect(await drain(log)).toEqual(["a", "b", "c"]);
});

slow.test("the temporary consumer of an older restore is not restored", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create({ consumers: ["w", witness] });
  const file = await saved(cluster);
  await log.delete({ insist: true });
  expect(await cluster.carillon(fra, ["backup", "restore", file])).toMatchObject({ code: 0 });
  expect((await log.consumers()).map(({ name }) => name)).toEqual(["w"]);
});
