/** Calls that name no revision, whose position leaves the history before the node has looked up its revision. */
import { expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../../../core/errors.ts";
import { Revisions } from "../../../../../edge/protocols/facades/etcd/revisions.ts";
import { open } from "../../../../../mod.ts";
import { onVirtualTime } from "../../../../harness/virtual_time.ts";

onVirtualTime();

test.each([
  ["kv/range", { key: btoa("k") }],
  ["lease/grant", { TTL: 60 }],
  ["lease/revoke", { ID: 7 }],
  ["kv/compaction", { revision: 1 }],
])("%s does not fail as compacted", async (path, request) => {
  await using node = await open({ etcd: { host: "127.0.0.1", port: 2_379 } });
  const post = async (path: string, body: object) =>
    await (await fetch(`${node.etcdUrl}/v3/${path}`, { method: "POST", body: JSON.stringify(body) })).json();
  await post("lease/grant", { ID: 7, TTL: 60 });
  const { header } = await post("kv/put", { key: btoa("k") });
  using lookup = spyOn(Revisions.prototype, "at")
    .mockImplementationOnce(() =>
      Promise.reject(new CarillonError("compacted", "Cannot read at this position"))
    );
  expect(await post(path, request)).toMatchObject({ header: { revision: header.revision } });
  expect(lookup).toHaveBeenCalled();
});
