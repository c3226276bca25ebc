/** Resets single streams between nodes, as the loss of their channel would. Over UDP, only a restart does that otherwise. */
import type { RunningNode } from "../../edge/node/start_node.ts";
import type { Incarnation } from "./machine.ts";
import type { World } from "./world.ts";

/** Streams resume by themselves, so a reset explains no error. Resets go on after healing, when most changes complete. */
export function resetStreams(world: World, incarnation: Incarnation, { peers }: RunningNode): void {
  const prng = incarnation.prng.split("stream resets");
  const send = peers.send.bind(peers);
  async function* sendAndReset(
    ...[node, request, signal]: Parameters<typeof send>
  ): AsyncGenerator<Uint8Array> {
    const reset = new AbortController();
    signal.addEventListener("abort", () => reset.abort());
    if (signal.aborted) reset.abort();
    let replies = 0;
    for await (const reply of send(node, request, reset.signal, true)) {
      // The first reply only opens the stream. With the second, every attempt makes progress.
      if (++replies === 2) {
        incarnation.after(prng.range(50, 500), () => {
          if (!world.work.finished) reset.abort();
        });
      }
      yield reply;
    }
  }
  peers.send = (node, request, signal, isLongLived, isBulk) =>
    (isLongLived ? sendAndReset : send)(node, request, signal, isLongLived, isBulk);
}
