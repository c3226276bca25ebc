/** The same values cross a long path twice: in a move of their keys, and then in a checkpoint for a new replica. */
import { open } from "../../mod.ts";
import { until } from "../../tests/harness/until.ts";
import { callAll } from "../load/callers.ts";
import { startNetwork } from "../systems/network.ts";
import { get, startWideCarillon } from "../systems/wide_area.ts";

export const twoGroups = `[groups.near]\nacceptors = ["n1"]\nlearners = ["n1"]\nkeys = { from = "" }
[groups.far]\nacceptors = ["n2"]\nlearners = ["n2"]`;

const patient = { timeoutMs: 600_000 };
const installed = /^carillon_checkpoint_installed_total\{group="far"\} [1-9]/m;
const value = crypto.getRandomValues(new Uint8Array(10_000));

export interface LongMove {
  readonly command: readonly string[];
  readonly directory: string;
  readonly megabytes: number;
  readonly roundTripMs: number;
}

/** Returns the seconds from each command until the other node has the data. Neither finds its path in use. */
export async function moveAndTransfer(
  { megabytes, roundTripMs, ...options }: LongMove,
): Promise<Record<"move" | "checkpoint", number>> {
  await using network = await startNetwork({ roundTripMs }, "cubic");
  const system = await startWideCarillon(network, { ...options, driver: "auto", config: twoGroups });
  try {
    const { host, port, token } = system.endpoints[0]!;
    await using client = await open(`http://${host}:${port}`, token === undefined ? {} : { token });
    await callAll(megabytes * 1e6 / value.byteLength, (n) => client.kv.put(`data/${n}`, value, patient));
    // The first change stores the configuration.
    await client.place("empty/", "far", patient);
    const move = await secondsOf(() => client.place("data/", "far", patient));
    // Lets n2 write its checkpoint, and trim its log.
    await Bun.sleep(10_000);
    const checkpoint = await secondsOf(async () => {
      await client.admin.setGroup("far", { learners: ["n2", "n3"] });
      await until("n3 has installed a checkpoint", async () => {
        await Bun.sleep(50);
        return installed.test(await (await get(system.endpoints[2]!, "/metrics")).text());
      }, patient.timeoutMs);
    });
    return { move, checkpoint };
  } finally {
    await system.stop();
  }
}

async function secondsOf(act: () => Promise<unknown>): Promise<number> {
  const began = performance.now();
  await act();
  return (performance.now() - began) / 1_000;
}
