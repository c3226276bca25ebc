/**
 * One LeaseKeepAlive stream. Many clients keep working under a lock whose keep-alives fail, so a renewal is never refused
 * for load: it waits (docs/design/calls.md).
 */
import { hasCode } from "../../../util/errors.ts";
import type { Decoded } from "../protobuf.ts";
import { Call, type Duplex } from "./call.ts";
import { renew } from "./leases.ts";
import type * as m from "./messages.ts";

/** The keep-alives of one stream that are ordered concurrently. */
const concurrentMax = 64;

/** Responds in the order of the requests, and ends when the client does. */
export async function keepAlive(
  call: Call,
  stream: Duplex<Decoded<typeof m.LeaseId>, m.LeaseResponse>,
): Promise<void> {
  const failure = Promise.withResolvers<void>();
  const serve = async (): Promise<void> => {
    const responses: Promise<void>[] = [];
    for (let request; (request = await stream.next()) !== null;) {
      const [{ ID }, previous] = [request, responses.at(-1)];
      const responded = Promise.all([stream.patiently(() => admitAndRenew(call, ID, previous)), previous])
        .then(([response]) => stream.send(response));
      responded.catch(failure.reject);
      if (responses.push(responded) > concurrentMax) await responses.shift();
    }
    await responses.at(-1);
  };
  await Promise.race([failure.promise, serve()]);
}

/** If the node is full, each stream still renews one lease at a time, so the streams share it equally. */
async function admitAndRenew(
  { facade, session }: Call,
  id: bigint,
  previous: Promise<void> | undefined,
): Promise<m.LeaseResponse> {
  const own = session.fresh();
  try {
    own.admit(false, 0, true);
  } catch (error) {
    if (!hasCode(error, "overloaded") || error.facts["credential"] !== undefined) throw error;
    await previous;
  }
  try {
    return await renew(new Call(facade, session.exempt()), id);
  } finally {
    own.admitted?.leave();
  }
}
