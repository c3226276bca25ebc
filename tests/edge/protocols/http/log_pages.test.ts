/** The list of logs, where there are many. */
import { expect } from "bun:test";
import { decodeCbor } from "../../../../edge/codec/cbor.ts";
import { slow } from "../../../harness/slow.ts";
import { startNodes } from "./nodes.ts";

interface Page {
  readonly logs: readonly { readonly name: string }[];
  readonly cursor?: string | null;
}

slow.test("eight thousand logs are a list in JSON, as ever, and pages in CBOR or where they are asked for", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const { request, services } = cluster.nodes[0]!;
  const names = Array.from({ length: 8_000 }, (_, index) => `log-${String(index).padStart(4, "0")}`);
  for (let from = 0; from < names.length; from += 500) {
    await Promise.all(names.slice(from, from + 500).map((name) => services.log(name).create()));
  }
  const whole = await (await request("/v1/logs")).json();
  expect([Object.keys(whole), whole.logs.map(({ name }: { name: string }) => name)]).toEqual([
    ["logs"],
    names,
  ]);

  const paged = async (
    limit: string,
    accept: string,
    decode: (answer: Response) => Promise<unknown>,
  ): Promise<readonly [number, string[]]> => {
    const found: string[] = [];
    let pages = 0;
    for (let cursor: string | null | undefined = ""; cursor !== null && cursor !== undefined; pages++) {
      const query = [limit, cursor === "" ? "" : `cursor=${cursor}`].join("&");
      const answer = await request(`/v1/logs?${query}`, { headers: { accept } });
      expect(answer.status).toBe(200);
      const page = await decode(answer) as Page;
      found.push(...page.logs.map(({ name }) => name));
      cursor = page.cursor;
    }
    return [pages, found];
  };
  const cbor = async (answer: Response): Promise<unknown> =>
    decodeCbor(new Uint8Array(await answer.arrayBuffer()));
  expect(await paged("", "application/cbor", cbor)).toEqual([2, names]);
  expect(await paged("limit=4000", "application/json", (answer) => answer.json())).toEqual([2, names]);
  expect((await request("/v1/logs?cursor=%2F")).status).toBe(400);
});
