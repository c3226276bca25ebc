/** The hash that replicas compare covers all of the logical state, and nothing of how it is stored. */
import { afterEach, expect, test } from "bun:test";
import { crc32 } from "node:zlib";
import { shifted } from "../../../services/integrity/crc.ts";
import { type StateHash, StateHasher, stateHashVersion } from "../../../services/integrity/state_hash.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import type { Services } from "../../../services/services.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";
import { slow } from "../../harness/slow.ts";

const cluster = closedAfterEach(afterEach);
const single = (dataFileBytes = 1 << 24): Services =>
  cluster({ nodes: 1, seed: 1, limits: { dataFileBytes } }).services[0]!;

function hasherOf({ replicas: [replica] }: Services, pause = () => Promise.resolve()): StateHasher {
  return new StateHasher(replica!, replica!.applied, crc32, pause);
}

const hashOf = (services: Services): Promise<StateHash> => hasherOf(services).hash();

async function fill(services: Services, odd = ""): Promise<void> {
  const log = services.log("log");
  await log.create();
  for (let at = 0; at < 300; at++) {
    await services.kv.put(`key/${at % 70}`, `value ${at}${odd === "value" && at === 250 ? "!" : "."}`);
    await log.append(`${odd === `record ${at}` ? "!" : "."}`.padEnd(10 * at, "x"), {
      idempotencyKey: `append ${at}`,
    });
  }
  await services.kv.delete("key/7");
  await services.kv.put("mortal", "value", { ttlMs: odd === "ttl" ? 3_600_001 : 3_600_000 });
  await log.trim(41);
}

test("checksums of two pieces give that of both", () => {
  for (const size of [0, 1, 255, 70_001]) {
    const [a, b] = [Buffer.from("first piece"), Buffer.alloc(size, "second")];
    expect((shifted(crc32(a), size) ^ crc32(b)) >>> 0).toBe(crc32(Buffer.concat([a, b])));
  }
});

slow.test("the hash does not depend on where data files and runs of records end", async () => {
  const all = [single(), single(3_000), single(50_000)];
  for (const services of all) await fill(services);
  expect(new Set(all.map(({ replicas }) => replicas[0]!.files.full.length)).size).toBe(3);
  const [first, ...others] = await Promise.all(all.map(hashOf));
  expect(others).toEqual([first!, first!]);
});

slow.test("a difference shows in the part that has it, and records that were trimmed make none", async () => {
  const plain = single(3_000);
  await fill(plain);
  const usual = await hashOf(plain);
  const expected = {
    value: ["keys"],
    ttl: ["key metadata"],
    "record 41": ["logs"],
    "record 150": ["logs"],
    "record 299": ["logs"],
    "record 40": [],
  };
  for (const [odd, parts] of Object.entries(expected)) {
    const services = single(50_000);
    await fill(services, odd);
    const hash = await hashOf(services);
    // The fingerprint of a request covers its record.
    const differing = Object.keys(hash).filter((part) =>
      hash[part] !== usual[part] && !part.startsWith("idempotency")
    );
    expect([odd, differing]).toEqual([odd, parts]);
  }
});

slow.test("the hash is of the moment at which it was begun, and comes in steps", async () => {
  const services = single(50_000);
  await fill(services);
  for (let at = 0; at < 6_000; at += 100) {
    await Promise.all(
      Array.from(
        { length: 100 },
        (_, index) => services.kv.put(`many/${at + index}`, "v", { ttlMs: 3_600_000 }),
      ),
    );
  }
  const before = await hashOf(services);
  let pauses = 0;
  const hasher = hasherOf(services, async () => {
    await services.kv.put(`many/${5_999 - pauses++}`, "w");
    await services.log("log").append("more");
    await services.log("log").trim(100 + pauses);
  });
  expect(await hasher.hash()).toEqual(before);
  expect(pauses).toBeGreaterThan(2);
  expect(await hashOf(services)).not.toEqual(before);
});

test("releases with the same version of the hash compute the same", async () => {
  const [replica] = single().replicas;
  const states = replica!.sections.map(({ state }) => state);
  const position = { major: 1_000, group: 1, minor: 0 };
  const bytes = new TextEncoder().encode("value");
  states.find((state) => state instanceof KvMachine)!.write(position, "key", "text/plain", bytes, 2_000);
  states.find((state) => state instanceof LogMachine)!.appendAt(position, "log", [{
    type: "text/plain",
    bytes,
  }]);
  replica!.idempotency.ofHome.keep("once", { fingerprint: "f".repeat(16), position, outcome: "" });
  const hash = await new StateHasher(replica!, position, crc32, () => Promise.resolve()).hash();
  // If the hash has to change, raise its version too: otherwise an upgrade looks like a divergence.
  expect([stateHashVersion, hash]).toMatchInlineSnapshot(`
    [
      2,
      {
        "catalog": "d202ef8d",
        "idempotency keys of group 1": "546a722022ff6ae7",
        "key metadata": "e4d8fd4e",
        "keys": "b8423fe6ad16edaf",
        "log moves": "fdd9ed0b",
        "logs": "4f547a6ef6a63f3d",
        "messages": "fd59b8d",
        "moved idempotency keys": "ab3e7c0b3a809898",
        "parked commands": "2144df1c",
        "queues": "6b87b1ec",
        "retentions": "d202ef8d",
        "transactions": "a829b1e0",
      },
    ]
  `);
});
