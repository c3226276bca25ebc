/** etcd's revisions after a recovery from quorum loss. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { withMeta } from "../../../../../edge/cluster/document/document.ts";
import { counterKey, lossGap } from "../../../../../services/machines/kv/etcd_layout.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { onVirtualTime } from "../../../../harness/virtual_time.ts";

onVirtualTime();

test.each([true, false])("a recovery skips the lost revisions (etcd is used: %p)", async (isUsed) => {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes })), {
    options: (name) => ({ etcd: { host: "127.0.0.1", port: 2_370 + Number(name.slice(1)) } }),
  });
  await cluster.settled();
  const post = async (node: string, path: string, more = {}) => {
    const options = { method: "POST", body: JSON.stringify({ key: btoa("k"), ...more }) };
    return await (await fetch(`${cluster.node(node).etcdUrl}/v3/kv/${path}`, options)).json();
  };
  if (isUsed) await post("n1", "put");
  cluster.isolate(["n1"]);
  await cluster.sleep(5_000);
  const lost = isUsed ? Number((await post("n2", "put")).header.revision) : 0;
  cluster.kill("n2", "n3");
  expect(await cluster.carillon("n1", ["recover", "--lose", "n2,n3"])).toMatchObject({ code: 0 });
  if (!isUsed) return expect(await cluster.node("n1").kv.get(counterKey)).toBeNull();
  expect(Number((await post("n1", "put")).header.revision)).toBe(lost + lossGap);
  expect((await post("n1", "range", { revision: lost })).message).toContain("compacted");
});
