/** The counters of an endpoint, covering peers and unauthenticated senders. */
import type { LinkCounts } from "../link.ts";

type Writable<Counted> = { -readonly [Name in keyof Counted]: Counted[Name] };

export interface EndpointCounts extends LinkCounts {
  /** Incoming handshakes for which this node computed a key agreement. */
  readonly agreements: number;
  /** Stateless replies: cookies, version negotiation and resets. */
  readonly replies: number;
}

export type Counts = Writable<EndpointCounts>;
