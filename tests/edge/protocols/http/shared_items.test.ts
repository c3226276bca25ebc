/** HTTP watches share the encoding of a change. */
import { expect, spyOn, test } from "bun:test";
import { SharedItems } from "../../../../edge/protocols/http/streams/shared_items.ts";
import { open } from "../../../../mod.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

test("a change is encoded once for each format, and each watch still gets its own end of a transaction", async () => {
  await using node = await open({});
  const watch = async (accept: string, query = "prefix=k/&limit=4"): Promise<Response> =>
    await node.fetch(new Request(`http://localhost/v1/watch?${query}`, { headers: { accept } }));
  const formats = ["application/x-ndjson", "text/event-stream"];
  const responses = await Promise.all([...formats, ...formats, ...formats].map((format) => watch(format)));
  const narrow = (await watch(formats[0]!, "key=k/b&limit=1")).text();
  const bodies = Promise.all(responses.map((response) => response.text()));
  const { get } = SharedItems.prototype;
  let encoded = 0;
  const spy = spyOn(SharedItems.prototype, "get").mockImplementation(
    function (this: SharedItems, name, format, encode) {
      return get.call(this, name, format, () => (encoded++, encode()));
    },
  );
  try {
    await node.kv.put("k/a", "one");
    await node.txn().put("k/b", "two").put("k/c", "three").commit();
    await node.kv.put("k/a", "four");
    for (const [at, body] of (await bodies).entries()) {
      expect(body.match(/one|two|three|four/g)?.join()).toBe("one,two,three,four");
      expect(body.match(/"more"/g)?.length).toBe(1);
      expect(body.includes("event: put")).toBe(at % 2 === 1);
    }
    expect((await narrow).match(/two|"more"/g)?.join()).toBe("two");
    expect([spy.mock.calls.length, encoded]).toEqual([19, 7]);
  } finally {
    spy.mockRestore();
  }
});
