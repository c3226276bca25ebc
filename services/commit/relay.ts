/**
 * Orders a command in groups of which the caller's node, the *entry node*, has no replica (decision 0070).
 *
 * The entry node chooses the timestamp, and sends each group's part to one of its replicas, the *delegate*
 * (proposer.ts, contacts.ts). The delegate proposes the part, announces its group's vote to the other groups, and
 * sends the results to the entry node (delegate.ts). Every replica keeps these results for a while (results.ts), so
 * the entry node can ask another if the delegate fails.
 */
import type { CarillonError } from "../../core/errors.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { Replicas } from "../replica/replicas.ts";
import type { Requests } from "../replica/requests.ts";
import type { Resolver } from "./resolver.ts";
import type { Tally } from "./tally.ts";
import { Delegate } from "./delegate.ts";
import { Courier } from "./courier.ts";
import type { Codec } from "./notes.ts";
import { RelayProposer } from "./proposer.ts";

export interface RelayOptions {
  readonly orderer: Orderer;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly codec: Codec;
  readonly requests: Requests;
  readonly replicas: Replicas;
  readonly tally: Tally;
  readonly resolver: Pick<Resolver, "announce">;
  /** Why a part must not be ordered in the replica's group; null if it may. */
  readonly refusal: (replica: Replica, part: Uint8Array) => CarillonError | null;
}

export interface Relay {
  readonly proposer: RelayProposer;
  readonly delegate: Delegate;
  close(): void;
}

export function openRelay(options: RelayOptions): Relay {
  const { relaying } = options.orderer;
  const courier: Courier = new Courier(options.orderer, relaying, options.codec, (from, message) => {
    switch (message.kind) {
      case "probe":
      case "part":
      case "query":
        return delegate.receive(from, message);
      default:
        return proposer.receive(from, message);
    }
  });
  const delegate = new Delegate({ ...options, relaying, courier });
  const proposer = new RelayProposer({
    ...options,
    relaying,
    courier,
    localState: (group) => delegate.stateOf(group),
  });
  return {
    proposer,
    delegate,
    close() {
      courier.close();
      proposer.close();
      delegate.close();
    },
  };
}
